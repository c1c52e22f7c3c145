// Opens command dialogs and sends their forms to the JSON API.

import { post, request } from "./api.js";
import { refresh } from "./live.js";

const TOAST_MS = 6000;
const loginUrl = `/ui/login?next=${encodeURIComponent(location.pathname + location.search)}`;
let toastTimer = 0;

/** @param {string} message */
function toast(message) {
  const area = document.getElementById("toast");
  area?.replaceChildren(message);
  clearTimeout(toastTimer);
  toastTimer = window.setTimeout(() => area?.replaceChildren(), TOAST_MS);
}

/** @param {HTMLFormElement} form */
function bodyOf(form) {
  const inputs = [...form.querySelectorAll("input")].filter((input) => input.name && input.value);
  return Object.fromEntries(inputs.map((input) => [input.name, input.type === "checkbox" ? input.checked : input.value]));
}

/**
 * @param {HTMLFormElement} form
 * @param {unknown} error
 */
function showError(form, error) {
  const notice = Object.assign(document.createElement("p"), { className: "notice bad", role: "alert" });
  if (error instanceof Error && error.cause) {
    notice.append(error.message, " ");
    const login = Object.assign(document.createElement("a"), { href: loginUrl, textContent: "Log in again" });
    if (error.cause === 401) notice.append(login);
  } else {
    notice.append("quorate did not respond. The command may have been applied, so reload before you retry.");
  }
  // A live update may have removed the form while the command was in flight.
  if (form.isConnected) form.appendChild(notice).scrollIntoView({ block: "nearest" });
  else toast(notice.textContent ?? "");
}

/** @param {HTMLFormElement} form */
async function submit(form) {
  const { command, check = "", success } = form.dataset;
  form.ariaBusy = "true";
  form.querySelector("[role=alert]")?.remove();
  try {
    const answer = await (command ? post(command, bodyOf(form)) : request(check));
    form.reset();
    form.closest("dialog")?.close();
    toast(success ?? answer.message);
    await refresh();
  } catch (error) {
    showError(form, error);
  } finally {
    form.ariaBusy = null;
  }
}

document.addEventListener("submit", (event) => {
  const form = event.target;
  if (!(form instanceof HTMLFormElement && form.matches("[data-command], [data-check]"))) return;
  event.preventDefault();
  const confirmation = form.querySelector("[data-confirm]");
  if (confirmation instanceof HTMLInputElement && confirmation.value.trim() !== confirmation.dataset.confirm) {
    confirmation.setCustomValidity(`Type ${confirmation.dataset.confirm} to confirm.`);
    confirmation.addEventListener("input", () => confirmation.setCustomValidity(""), { once: true });
  }
  if (form.reportValidity() && !form.ariaBusy) submit(form);
});

document.addEventListener("click", ({ target }) => {
  if (!(target instanceof HTMLElement)) return;
  const dialog = target.dataset.opens && document.getElementById(target.dataset.opens);
  if (dialog instanceof HTMLDialogElement) dialog.showModal();
  if ("closes" in target.dataset) target.closest("dialog")?.close();
  if ("login" in target.dataset) target.setAttribute("href", loginUrl);
});
