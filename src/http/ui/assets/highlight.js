// Highlights YAML. The textarea's own text is transparent, and a coloured copy of the visible lines lies behind it.

/** Longer lines are not coloured. */
const LINE_LENGTH_MAX = 1000;

const QUOTED = /"(?:[^"\\]|\\.)*"?|'(?:[^']|'')*'?/;
const PLAIN = /(?!- )[^\s,[\]{}](?:[^\s:,[\]{}]|:(?=\S)|\s+(?=[^\s#:,[\]{}]))*/;
/** A comment, a scalar with the colon that makes it a key, or any other character. */
const TOKEN = new RegExp(`(#.*)|(${QUOTED.source}|${PLAIN.source})(:(?!\\S))?|\\s+|[^]`, "g");
const LITERAL = /^(-?\d[\d.]*|(\d+(ms|[smhd]))+|true|false|null|---)$/;
const BLOCK_HEADER = /^( *(?:- +)*)([^\s#][^#]*: +)?[|>][-+\d]*(?: +#.*| *)$/;

/** @param {string} kind @param {string} textContent */
const span = (kind, textContent) => Object.assign(document.createElement("span"), { className: `yaml-${kind}`, textContent });

/** @param {string} text */
const colourString = (text) => text.split(/(\$\{[^}]*\})/).map((part, index) => span(index % 2 ? "literal" : "string", part));

/** @param {string} line */
function colourLine(line) {
  return [...line.matchAll(TOKEN)].flatMap(([token, comment, scalar = "", colon]) => {
    if (comment) return [span("comment", token)];
    if (colon) return [span("key", scalar), colon];
    if (/^["']/.test(scalar)) return colourString(token);
    return [LITERAL.test(scalar) ? span("literal", token) : token];
  });
}

/**
 * Splits the text into lines, and marks those inside a block scalar (`|` or `>`).
 * @param {string} source
 */
function splitLines(source) {
  let parentColumn = Infinity;
  return source.split("\n").map((text) => {
    if (text.search(/\S|$/) > parentColumn || !text.trim()) return { text, isBlock: true };
    const header = text.length <= LINE_LENGTH_MAX && BLOCK_HEADER.exec(text);
    parentColumn = Infinity;
    if (header) parentColumn = header[2] ? header[1].length : header[1].lastIndexOf("-");
    return { text, isBlock: false };
  });
}

/** @param {HTMLTextAreaElement} area */
export function enableHighlighting(area) {
  const copy = Object.assign(document.createElement("div"), { id: "highlight", inert: true });
  let lines = splitLines(area.value);

  function draw() {
    const { scrollLeft, scrollTop, clientHeight } = area;
    const height = parseFloat(getComputedStyle(area).lineHeight);
    const first = Math.max(0, Math.floor(scrollTop / height) - 1);
    const nodes = lines.slice(first, Math.ceil((scrollTop + clientHeight) / height)).flatMap(({ text, isBlock }) => {
      if (text.length > LINE_LENGTH_MAX) return [text, "\n"];
      return [...(isBlock ? colourString(text) : colourLine(text)), "\n"];
    });
    copy.replaceChildren();
    for (const node of nodes) copy.append(node);
    copy.style.translate = `${-scrollLeft}px ${first * height - scrollTop}px`;
  }

  area.before(copy);
  area.addEventListener("input", () => {
    lines = splitLines(area.value);
    draw();
  });
  area.addEventListener("scroll", draw);
  new ResizeObserver(draw).observe(area);
}
