// Refreshes the live parts of a page, asks before changes that cannot be undone, and copies secrets.

/**
 * Reads the page again and replaces one part of it.
 * @param {HTMLElement} part
 */
async function refresh(part) {
  if (document.hidden || part.contains(document.activeElement)) return;
  try {
    const response = await fetch(location.href, { credentials: "same-origin" });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    const fresh = page.getElementById(part.id);
    // Without the part, the reader has been signed out or the node refuses: stay, and say so.
    part.classList.toggle("stale", !fresh);
    if (fresh) part.replaceChildren(...fresh.childNodes);
  } catch {
    part.classList.add("stale");
  }
}

/** @type {NodeListOf<HTMLElement>} */
const parts = document.querySelectorAll("[data-live]");
for (const part of parts) {
  const pause = Number(part.dataset.live) * 1000;
  const next = async () => {
    await refresh(part);
    setTimeout(next, pause);
  };
  setTimeout(next, pause);
}

document.addEventListener("submit", (event) => {
  const form = /** @type {HTMLFormElement} */ (event.target);
  const question = form.dataset.confirm;
  if (question && !confirm(question)) event.preventDefault();
});

document.addEventListener("click", async (event) => {
  const button = /** @type {HTMLElement} */ (event.target);
  const secret = button.dataset.copy;
  if (!secret) return;
  await navigator.clipboard.writeText(secret);
  button.textContent = "Copied";
});
