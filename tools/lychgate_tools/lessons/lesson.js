// Compares the reader's guess with the answer, when the reader opens that.
document.querySelector(".lesson .answer").addEventListener("toggle", () => {
  const boxes = [...document.querySelectorAll(".lesson fieldset input")];
  const labels = (found) => found.map((box) => box.parentNode.textContent.trim()).join("; ");
  const missed = labels(boxes.filter((box) => box.dataset.possible === "1" && !box.checked));
  const wrong = labels(boxes.filter((box) => box.dataset.possible === "0" && box.checked));
  const sentences = [missed && `You missed: ${missed}.`, wrong && `This cannot happen: ${wrong}.`];
  const judgement = sentences.filter(Boolean).join(" ") || "You are right.";
  document.querySelector(".lesson .told").textContent = boxes.some((box) => box.checked) ? judgement : "";
});
