// Indents YAML in a textarea with Tab, Shift+Tab and Enter. After Escape, Tab moves the focus as usual.

const INDENT = "  ";

/** @param {string} text @param {number} offset */
const lineStart = (text, offset) => text.slice(0, offset).lastIndexOf("\n") + 1;

/**
 * Replaces the selection. `execCommand` is deprecated, but nothing else keeps the browser's undo history.
 * @param {HTMLTextAreaElement} area @param {string} text
 */
function insert(area, text) {
  // Chromium sends an input event for each inserted line. Listeners get only one.
  const mute = (/** @type {Event} */ event) => event.stopPropagation();
  window.addEventListener("input", mute, true);
  const isDone = document.execCommand(text ? "insertText" : "delete", false, text);
  window.removeEventListener("input", mute, true);
  if (!isDone) area.setRangeText(text, area.selectionStart, area.selectionEnd, "end");
  area.dispatchEvent(new Event("input"));
}

/**
 * Scrolls to the start of the caret's line, which `execCommand` does not do.
 * @param {HTMLTextAreaElement} area
 */
function revealLine(area) {
  const height = parseFloat(getComputedStyle(area).lineHeight);
  const line = area.value.slice(0, area.selectionEnd).split("\n").length;
  area.scrollTo(0, Math.min(Math.max(area.scrollTop, (line + 1) * height - area.clientHeight), (line - 1) * height));
}

/**
 * Indents or outdents the lines that the selection touches, and keeps the same text selected.
 * @param {HTMLTextAreaElement} area @param {boolean} isOutdent
 */
function shiftLines(area, isOutdent) {
  const { value, selectionStart: start, selectionEnd: end, selectionDirection } = area;
  /** @param {string} text */
  const shift = (text) => (isOutdent ? text.replace(/^ {1,2}/gm, "") : text.replace(/^(?=.)/gm, INDENT));
  const from = lineStart(value, start);
  const lineEnd = `${value}\n`.indexOf("\n", Math.max(start, end - 1));
  const lines = value.slice(from, lineEnd);
  if (shift(lines) === lines) return;
  area.setSelectionRange(from, lineEnd);
  insert(area, shift(lines));
  const [newStart, newEnd] = [start, end].map((offset) => from + shift(value.slice(from, offset)).length);
  area.setSelectionRange(newStart, newEnd, selectionDirection);
}

/**
 * The indentation of the line that follows this one.
 * @param {string} line
 */
function nextIndent(line) {
  const code = line.replace(/(^|\s)#.*/, "").trimEnd();
  const keyColumn = /^ *(- +)*(?=[\w.-]+:( |$))/.exec(code)?.[0].length;
  const opensBlock = /(:|(^|\s)[|>][-+]?)$/.test(code);
  return " ".repeat(keyColumn ?? line.search(/[^ ]|$/)) + (opensBlock ? INDENT : "");
}

/** @param {HTMLTextAreaElement} area */
export function enableIndentation(area) {
  let isEscaped = false;
  area.addEventListener("blur", () => (isEscaped = false));
  area.addEventListener("keydown", (event) => {
    const { key, shiftKey } = event;
    if (key === "Shift" || event.ctrlKey || event.altKey || event.metaKey || event.isComposing) return;
    const { value, selectionStart: start, selectionEnd: end } = area;
    if (key === "Tab" && !isEscaped) {
      event.preventDefault();
      if (shiftKey || start !== end) shiftLines(area, shiftKey);
      else insert(area, INDENT);
    } else if (key === "Enter") {
      event.preventDefault();
      insert(area, `\n${nextIndent(value.slice(lineStart(value, start), start))}`);
      revealLine(area);
    }
    isEscaped = key === "Escape";
  });
}
