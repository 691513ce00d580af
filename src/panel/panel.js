// Adds a button to each value that people copy, and names the browser's time zone. Pages work without it.
"use strict";

/**
 * @param {Element} value
 * @param {string} name
 * @returns {HTMLButtonElement}
 */
function copyButton(value, name) {
  const button = document.createElement("button");
  button.type = "button";
  button.className = "copier";
  button.textContent = "Copy";
  button.setAttribute("aria-label", `Copy ${name}`);
  button.addEventListener("click", async () => {
    getSelection()?.selectAllChildren(value);
    const copied = navigator.clipboard.writeText(value.textContent ?? "");
    button.textContent = await copied.then(() => "Copied", () => "Selected");
    setTimeout(() => { button.textContent = "Copy"; }, 2000);
  });
  return button;
}

for (const value of navigator.clipboard ? document.querySelectorAll("code.copy, .copy code") : []) {
  const caption = value.closest("figure")?.querySelector("figcaption");
  const button = copyButton(value, (caption ?? value).textContent ?? "");
  if (caption) {
    caption.append(button);
  } else {
    value.after(button);
  }
}

for (const field of document.querySelectorAll("input[name=zone]")) {
  field.setAttribute("value", Intl.DateTimeFormat().resolvedOptions().timeZone);
}
