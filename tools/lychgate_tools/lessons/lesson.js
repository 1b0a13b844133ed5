// Compares the reader's guess with the answer, and does so again whenever a tick changes.
(() => {
  const boxes = [...document.querySelectorAll(".lesson fieldset input")];
  const labels = (found) => found.map((box) => box.parentNode.textContent.trim()).join("; ");
  const judge = () => {
    const missed = labels(boxes.filter((box) => box.dataset.possible === "1" && !box.checked));
    const wrong = labels(boxes.filter((box) => box.dataset.possible === "0" && box.checked));
    const sentences = [missed && `You missed: ${missed}.`, wrong && `This cannot happen: ${wrong}.`];
    const judgement = sentences.filter(Boolean).join(" ") || "You are right.";
    document.querySelector(".lesson .told").textContent = boxes.some((box) => box.checked) ? judgement : "";
  };
  for (const box of boxes) box.addEventListener("change", judge);
  document.querySelector(".lesson .answer").addEventListener("toggle", judge);
  addEventListener("pageshow", judge); // After Back, the browser has restored the ticks.
})();
