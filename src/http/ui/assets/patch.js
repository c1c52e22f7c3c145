// Updates a page in place, so that focus, open sections and typed text survive.

/** @param {Node} node */
const idOf = (node) => (node instanceof Element ? node.id : "");

/**
 * Makes `current` look like `next`. Elements are paired by id, or else by position.
 * @param {Node} current
 * @param {Node} next
 */
export function patch(current, next) {
  if (!(current instanceof Element && next instanceof Element)) {
    if (current.nodeValue !== next.nodeValue) current.nodeValue = next.nodeValue;
  } else if (current.hasAttribute("data-digest")) {
    // The evidence must not change while someone reads it in order to approve.
    if (current.getAttribute("data-digest") !== next.getAttribute("data-digest")) invalidate(current);
  } else if (current.matches("dialog:not([open]) form[data-requests]")) {
    current.replaceWith(next);
  } else if (!current.matches("form")) {
    patchAttributes(current, next);
    patchChildren(current, next);
  }
}

/** @param {Element} approval */
function invalidate(approval) {
  approval.querySelector(".outdated")?.removeAttribute("hidden");
  for (const fields of approval.querySelectorAll("fieldset")) fields.disabled = true;
}

/**
 * @param {Element} current
 * @param {Element} next
 */
function patchAttributes(current, next) {
  for (const name of new Set([...current.getAttributeNames(), ...next.getAttributeNames()])) {
    const value = next.getAttribute(name);
    if (name === "open" || value === current.getAttribute(name)) continue;
    if (value === null) current.removeAttribute(name);
    else current.setAttribute(name, value);
  }
}

/**
 * Never moves a node, because moving it would drop its focus.
 * @param {Element} current
 * @param {Element} next
 */
function patchChildren(current, next) {
  const ids = new Set([...next.children].map(idOf));
  for (const child of [...current.children]) if (child.id && !ids.has(child.id)) child.remove();
  const remaining = [...current.childNodes];
  for (const child of [...next.childNodes]) {
    const candidates = idOf(child) ? remaining : remaining.slice(0, 1);
    const match = candidates.find((old) => idOf(old) === idOf(child) && old.nodeName === child.nodeName);
    if (match) {
      for (const old of remaining.splice(0, remaining.indexOf(match) + 1)) if (old !== match) old.remove();
      patch(match, child);
    } else {
      current.insertBefore(child, remaining[0] ?? null);
    }
  }
  for (const old of remaining) old.remove();
}
