// Calls the JSON API as the logged-in user, holds that user's drafts, and parses this server's pages.

/** @typedef {{createHTML(text: string): string}} Policy */
/** @type {Policy} */
const rules = { createHTML: (text) => text };
/** @type {Policy} */
const policy = Reflect.get(window, "trustedTypes")?.createPolicy("quorate", rules) ?? rules;

/** @param {string} text Markup that this server rendered. Never pass user input. */
export function parseHtml(text) {
  return new DOMParser().parseFromString(policy.createHTML(text), "text/html");
}

export const loginUrl = `/ui/login?next=${encodeURIComponent(location.pathname + location.search)}`;

/** The key in local storage whose value changes at each logout, which tells every tab. */
export const LOGOUT = "quorate.logout";

/** This tab's drafts. They may hold secrets, so those from before the last logout are deleted first. */
export function drafts() {
  const logout = localStorage.getItem(LOGOUT) ?? "";
  if (sessionStorage.getItem(LOGOUT) !== logout) sessionStorage.clear();
  sessionStorage.setItem(LOGOUT, logout);
  return sessionStorage;
}

/**
 * Resolves to the JSON response. A refusal is thrown as an error whose `cause` is the HTTP status.
 * @param {string} path
 * @param {RequestInit} [options]
 */
export async function request(path, options) {
  const response = await fetch(path, options);
  const body = await response.json().catch(() => undefined);
  if (response.ok && body) return body;
  throw new Error(body?.error?.message ?? `Unexpected response (HTTP ${response.status}).`, { cause: response.status });
}

/**
 * Sends JSON together with the session's command secret.
 * @param {string} path
 * @param {unknown} body
 * @param {AbortSignal} [signal]
 */
export async function post(path, body, signal) {
  const me = await request("/api/v1/me", { signal });
  const secret = me.command_secret ?? localStorage.getItem("quorate.commandSecret") ?? "";
  const headers = { "Content-Type": "application/json", "Quorate-Command-Secret": secret };
  return request(path, { method: "POST", headers, body: JSON.stringify(body), signal });
}
