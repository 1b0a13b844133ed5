// Shows one step of each stepper at a time. Python has rendered all of them.
(() => {
  const steppers = new Map();
  for (const stepper of document.querySelectorAll(".stepper")) {
    const own = (selector) => [...stepper.querySelectorAll(`:scope > ${selector}`)];
    const steps = own(".steps > li > button"), panels = own(".panels > .panel");
    const arrows = own(".controls > button"), [all] = own(".controls input");
    const first = steps.findIndex((step) => step.hasAttribute("aria-current"));
    let current = first;
    const isListed = (index) => all?.checked || !panels[index].classList.contains("minor");
    const neighbour = (by) => {
      let index = current + by;
      while (panels[index] && !isListed(index)) index += by;
      return panels[index] ? index : current;
    };
    const show = (index) => {
      current = panels[index] ? index : first;
      stepper.classList.toggle("all", Boolean(all?.checked));
      panels.forEach((panel, n) => panel.classList.toggle("current", n === current));
      steps.forEach((step, n) => (step.ariaCurrent = n === current ? "step" : null));
      for (const arrow of arrows) arrow.ariaDisabled = neighbour(+arrow.dataset.move) === current;
    };
    const go = (index) => {
      show(index);
      save();
    };
    steps.forEach((step, index) => (step.onclick = () => go(index)));
    for (const arrow of arrows) arrow.onclick = () => go(neighbour(+arrow.dataset.move));
    if (all) all.onchange = () => show([current, neighbour(1), neighbour(-1)].find(isListed) ?? current);
    stepper.classList.add("live");

    const key = steppers.size ? `step${steppers.size + 1}` : "step";
    steppers.set(stepper, { key, first, current: () => current, show, move: (by) => go(neighbour(by)) });
  }

  // The address has the state, as in `?step=4&on=no-fsync-dir`, so that Back and a link restore it.
  // It is in the query, because the fragment belongs to the headings of the page.
  const toggles = [...document.querySelectorAll(".stepper :is(input, details), details:has(.stepper)")];
  const property = (toggle) => (toggle.matches("input") ? "checked" : "open");
  const nameOf = (toggle, index) => toggle.name || String(index);

  function save() {
    const address = new URL(location);
    for (const { key, first, current } of steppers.values()) {
      if (current() === first) address.searchParams.delete(key);
      else address.searchParams.set(key, current() + 1);
    }
    address.searchParams.delete("on");
    toggles.forEach((toggle, index) => {
      if (toggle[property(toggle)]) address.searchParams.append("on", nameOf(toggle, index));
    });
    history.replaceState(history.state, "", address);
  }

  function restore() {
    const query = new URLSearchParams(location.search), on = query.getAll("on");
    toggles.forEach((toggle, index) => (toggle[property(toggle)] = on.includes(nameOf(toggle, index))));
    for (const { key, show } of steppers.values()) show(query.get(key) - 1);
  }

  restore();
  addEventListener("popstate", restore);
  for (const toggle of toggles) toggle.addEventListener(toggle.matches("input") ? "change" : "toggle", save);

  // A link leads to the stepper that it is about. After Back, the browser knows where to scroll.
  const isLink = performance.getEntriesByType("navigation")[0]?.type === "navigate" && !location.hash;
  const linked = [...steppers].find(([stepper, { first, current }]) => current() !== first || stepper.querySelector(":checked"));
  if (isLink) linked?.[0].scrollIntoView({ behavior: "instant" });

  // The arrow keys move the stepper that has the focus, or else the first one on the screen. If a
  // trace is open in its step, they move that trace, unless one of the stepper's buttons has the focus.
  const isOnScreen = (element) => {
    const box = element.getBoundingClientRect();
    return element.checkVisibility() && box.bottom > 0 && box.top < innerHeight;
  };
  addEventListener("keydown", (event) => {
    const by = { ArrowLeft: -1, ArrowRight: 1 }[event.key], focused = document.activeElement;
    if (!by || event.altKey || event.ctrlKey || event.metaKey || event.shiftKey) return;
    if (focused.matches("input:not([type=checkbox]), textarea, select")) return;
    const outer = focused.closest(".stepper") ?? [...steppers.keys()].find(isOnScreen);
    const inner = outer?.querySelector(":scope > .panels > .current .stepper");
    const isOpen = inner?.checkVisibility() && !focused.closest(".steps, .controls");
    steppers.get(isOpen ? inner : outer)?.move(by);
  });
})();
