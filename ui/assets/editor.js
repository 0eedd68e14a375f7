// Numbers the lines of the editor, and selects the one that an error names.

const editor = /** @type {HTMLTextAreaElement} */ (document.querySelector("textarea"));
const numbers = /** @type {HTMLElement} */ (document.getElementById("line-numbers"));

function number() {
  numbers.textContent = editor.value.split("\n").map((_, index) => index + 1).join("\n");
  numbers.scrollTop = editor.scrollTop;
}

/** @param {number} line */
function select(line) {
  const lines = editor.value.split("\n");
  const start = lines.slice(0, line - 1).reduce((sum, text) => sum + text.length + 1, 0);
  editor.focus({ preventScroll: true });
  editor.setSelectionRange(start, start + (lines[line - 1] ?? "").length);
  const height = parseFloat(getComputedStyle(editor).lineHeight);
  editor.scrollTo(0, (line - 0.5) * height - editor.clientHeight / 2);
}

editor.addEventListener("input", number);
editor.addEventListener("scroll", () => (numbers.scrollTop = editor.scrollTop));
const named = document.querySelector(".editor [role=alert]")?.textContent?.match(/\bline (\d+)/i);
if (named) select(Number(named[1]));
number();
