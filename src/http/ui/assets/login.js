// Stores a new session's command secret, then opens the page that was asked for.

const link = document.querySelector("a[data-command-secret]");
if (link instanceof HTMLAnchorElement) {
  try {
    localStorage.setItem("quorate.commandSecret", link.dataset.commandSecret ?? "");
  } finally {
    // Without local storage, the session can still read.
    location.replace(link.href);
  }
}
