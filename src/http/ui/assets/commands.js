// Opens command dialogs and sends their forms to the JSON API.

import { LOGOUT, drafts, loginUrl, post, request } from "./api.js";
import { refresh } from "./live.js";

const TOAST_MS = 6000;
let toastTimer = 0;

/** @param {string} message */
function toast(message) {
  const area = document.getElementById("toast");
  area?.replaceChildren(message);
  clearTimeout(toastTimer);
  toastTimer = window.setTimeout(() => area?.replaceChildren(), TOAST_MS);
}

/**
 * A field with `data-json` holds JSON. Checkboxes with `data-list` and the same name form a list of the checked values.
 * A field with `data-only` is sent only with that command.
 * @param {HTMLFormElement} form
 * @param {HTMLButtonElement} [button]
 */
function bodyOf(form, button) {
  const fields = [...form.querySelectorAll("input"), ...(button ? [button] : [])];
  const filled = fields
    .filter((field) => field.name && field.value)
    .filter(({ dataset }) => !dataset.only || dataset.only === button?.dataset.command);
  /** @param {HTMLInputElement | HTMLButtonElement} field */
  const valueOf = (field) => {
    if ("json" in field.dataset) return JSON.parse(field.value);
    if ("list" in field.dataset) return new FormData(form).getAll(field.name);
    return field.type === "checkbox" ? field.matches(":checked") : field.value;
  };
  return Object.fromEntries(filled.map((field) => [field.name, valueOf(field)]));
}

/**
 * Sends a decision for each selected request, so that each is checked and audited by itself.
 * @param {HTMLFormElement} form
 * @param {string} command
 * @param {object} body
 */
async function postEach(form, command, body) {
  const selected = [...form.querySelectorAll("input")].filter((box) => box.checked);
  const refusals = new Set();
  let decided = 0;
  for (const box of selected) {
    const { run = "", digest } = box.dataset;
    try {
      await post(`/api/v1/runs/${encodeURIComponent(run)}/${command}`, command === "approve" ? { ...body, digest } : body);
      Object.assign(box, { checked: false, disabled: true });
      decided += 1;
    } catch (error) {
      if (!(error instanceof Error && error.cause) || error.cause === 401) throw error;
      refusals.add(error.message);
    }
  }
  const summary = `${command === "approve" ? "Approved" : "Denied"} ${decided} of ${selected.length}.`;
  if (refusals.size > 0) throw new Error([summary, ...refusals].join(" "), { cause: 409 });
  return { summary };
}

/**
 * Replaces each CLI option outside a command with the label of the form's checkbox for it.
 * @param {HTMLFormElement} form
 * @param {string} message
 */
function withCheckboxLabels(form, message) {
  return message.replace(/`[^`]*`|--([a-z-]+)/g, (text, option = "") => {
    const box = form.querySelector(`[type=checkbox][name="${option.replaceAll("-", "_")}"]`);
    const label = box?.closest("label")?.textContent;
    return label ? `“${label}”` : text;
  });
}

/**
 * @param {HTMLFormElement} form
 * @param {unknown} error
 */
function showError(form, error) {
  const notice = Object.assign(document.createElement("p"), { className: "notice bad", role: "alert" });
  if (error instanceof Error && error.cause) {
    notice.append(error.cause === 401 ? "Your session has ended." : withCheckboxLabels(form, error.message), " ");
    const login = Object.assign(document.createElement("a"), { href: loginUrl, textContent: "Log in again" });
    if (error.cause === 401) notice.append(login);
  } else {
    notice.append("quorate did not respond. The command may have been applied, so reload before you retry.");
  }
  // A live update may have removed the form while the command was in flight.
  if (form.isConnected) form.appendChild(notice).scrollIntoView({ block: "nearest" });
  else toast(notice.textContent ?? "");
}

/**
 * @param {HTMLFormElement} form
 * @param {HTMLButtonElement} [button] Names the command, if the form has several.
 */
async function submit(form, button) {
  if (!form.reportValidity() || form.ariaBusy) return;
  const { command, check = "", success, showsRun } = (button ?? form).dataset;
  form.ariaBusy = "true";
  form.querySelector("[role=alert]")?.remove();
  try {
    const send = "requests" in form.dataset ? postEach.bind(null, form) : post;
    const answer = await (command ? send(command, bodyOf(form, button)) : request(check));
    form.reset();
    if (showsRun !== undefined) return location.assign(`/ui/runs/${encodeURIComponent(answer.run)}`);
    form.closest("dialog")?.close();
    toast(success ?? answer.summary);
    await refresh();
  } catch (error) {
    showError(form, error);
  } finally {
    form.ariaBusy = null;
  }
}

/**
 * Makes the confirmation field invalid if this button needs it and its text is wrong.
 * @param {HTMLButtonElement} button
 */
function checkConfirmation(button) {
  const field = button.form?.querySelector("[data-confirm]");
  if (!(field instanceof HTMLInputElement)) return;
  const isMissing = "needsConfirmation" in button.dataset && field.value.trim() !== field.dataset.confirm;
  field.setCustomValidity(isMissing ? `Type ${field.dataset.confirm} to confirm.` : "");
  field.addEventListener("input", () => field.setCustomValidity(""), { once: true });
}

for (const type of ["pageshow", "storage"]) window.addEventListener(type, drafts);
document.querySelector("[action='/ui/logout']")?.addEventListener("submit", () => {
  sessionStorage.clear();
  localStorage.setItem(LOGOUT, String(Date.now()));
});

document.addEventListener("submit", (event) => {
  const form = event.target;
  if (!(form instanceof HTMLFormElement && form.matches("[data-command], [data-check]"))) return;
  event.preventDefault();
  submit(form);
});

document.addEventListener("click", ({ target }) => {
  if (!(target instanceof HTMLElement)) return;
  if (target instanceof HTMLButtonElement && target.form && target.dataset.command) {
    checkConfirmation(target);
    submit(target.form, target);
  }
  const dialog = target.dataset.opens && document.getElementById(target.dataset.opens);
  if (dialog instanceof HTMLDialogElement) dialog.showModal();
  if ("closes" in target.dataset) target.closest("dialog")?.close();
  if ("login" in target.dataset) target.setAttribute("href", loginUrl);
});
