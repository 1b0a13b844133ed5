// Shows one step of each stepper at a time. Python has rendered all of them.
(() => {
  const moves = new Map();
  for (const stepper of document.querySelectorAll(".stepper")) {
    const own = (selector) => [...stepper.querySelectorAll(`:scope > ${selector}`)];
    const steps = own(".steps > li > button"), panels = own(".panels > .panel");
    const arrows = own(".controls > button"), [all] = own(".controls input");
    let current = steps.findIndex((step) => step.hasAttribute("aria-current"));
    const isListed = (index) => all?.checked || !panels[index].classList.contains("minor");
    const neighbour = (by) => {
      let index = current + by;
      while (panels[index] && !isListed(index)) index += by;
      return panels[index] ? index : current;
    };
    const show = (index) => {
      current = index;
      stepper.classList.toggle("all", Boolean(all?.checked));
      panels.forEach((panel, n) => panel.classList.toggle("current", n === index));
      steps.forEach((step, n) => (step.ariaCurrent = n === index ? "step" : null));
      for (const arrow of arrows) arrow.ariaDisabled = neighbour(+arrow.dataset.move) === index;
    };
    steps.forEach((step, index) => (step.onclick = () => show(index)));
    for (const arrow of arrows) arrow.onclick = () => show(neighbour(+arrow.dataset.move));
    if (all) all.onchange = () => show([current, neighbour(1), neighbour(-1)].find(isListed) ?? current);
    moves.set(stepper, (by) => show(neighbour(by)));
    stepper.classList.add("live");
    show(current);
  }

  // The arrow keys move the stepper that has the focus, or else the first one on the screen.
  const isOnScreen = (element) => {
    const box = element.getBoundingClientRect();
    return box.bottom > 0 && box.top < innerHeight;
  };
  addEventListener("keydown", (event) => {
    const by = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!by || event.altKey || event.ctrlKey || event.metaKey || event.shiftKey) return;
    if (document.activeElement.matches("input:not([type=checkbox]), textarea, select")) return;
    const stepper = document.activeElement.closest(".stepper") ?? [...moves.keys()].find(isOnScreen);
    moves.get(stepper)?.(by);
  });
})();
