// Start sends the parameters of the preview, so editing one disables it until the next preview.

document.getElementById("parameter-form")?.addEventListener("input", () => {
  document.querySelector("#start fieldset")?.setAttribute("disabled", "");
  document.getElementById("preview-outdated")?.removeAttribute("hidden");
});
