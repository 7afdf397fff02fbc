// What a page cannot do by itself: live parts, tooltips, confirmations, the clipboard and the playground.

/** The root of the admin port, which may have a path prefix. */
const root = new URL("..", /** @type {HTMLScriptElement} */ (document.currentScript).src);

/** @param {string} selector */
const all = (selector, within = document.body) => /** @type {HTMLElement[]} */ ([...within.querySelectorAll(selector)]);

/** @param {number} ms */
const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/**
 * Returns the controls of a part, each with a name that it keeps when rows are added or change their order.
 * @param {HTMLElement} part
 * @returns {[string, HTMLElement][]}
 */
function controlsOf(part) {
  const counts = new Map();
  return all("a, button, select, [tabindex], details, summary", part).map((it) => {
    const name = [it.tagName, it.closest("details")?.className, ...["href", "value", "aria-label"].map((each) => it.getAttribute(each))].join();
    counts.set(name, (counts.get(name) ?? 0) + 1);
    return [`${name} ${counts.get(name)}`, it];
  });
}

/**
 * Replaces the content of a part by that of the same part of another page. Returns false if that has none.
 * @param {HTMLElement} part
 * @param {string} url
 * @param {RequestInit} [options]
 */
async function load(part, url, options) {
  const response = await fetch(new URL(url, root), { signal: AbortSignal.timeout(30_000), ...options });
  const fresh = new DOMParser().parseFromString(await response.text(), "text/html").getElementById(part.id);
  if (!fresh) return false;
  const states = new Map(
    controlsOf(part).map(([name, it]) => [name, { hasFocus: it === document.activeElement, isOpen: it.hasAttribute("open"), scrollLeft: it.scrollLeft, old: it }]),
  );
  part.replaceChildren(...fresh.childNodes);
  for (const [name, it] of controlsOf(part)) {
    const state = states.get(name);
    if (!state) continue;
    it.toggleAttribute("open", state.isOpen);
    it.scrollLeft = state.scrollLeft;
    if (it instanceof HTMLSelectElement && state.old instanceof HTMLSelectElement) it.value = state.old.value;
    if (state.hasFocus) it.focus({ preventScroll: true });
  }
  return true;
}

/** @param {HTMLElement} part */
async function keepLive(part) {
  const every = Number(part.dataset.live);
  const age = Object.assign(document.createElement("span"), { id: "age" });
  all("h1")[0].after(age);
  let loadedAt = Date.now();
  const showAge = () => {
    const seconds = Math.round((Date.now() - loadedAt) / 1000);
    const isStale = seconds > 2 * every + 3;
    age.textContent = isStale ? `Not updated for ${seconds} s` : `Updated ${seconds} s ago`;
    age.className = isStale ? "badge bad" : "quiet";
  };
  showAge();
  setInterval(showAge, 1000);
  for (;;) {
    await pause(every * 1000);
    // An update would remove the text that the reader is about to copy.
    if (document.hidden || getSelection()?.toString()) continue;
    if (await load(part, location.href).catch(() => false)) loadedAt = Date.now();
  }
}

/**
 * Writes the text of a stream of chat completions as it arrives.
 * @param {Response} response
 * @param {HTMLElement} output
 */
async function showStream(response, output) {
  if (!response.ok || !response.body) throw new Error((await response.json()).error?.message ?? response.statusText);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let read = await reader.read(); !read.done; read = await reader.read()) {
    const lines = (rest + read.value).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines.filter((it) => /^data: ?\{/.test(it))) {
      const event = JSON.parse(line.slice("data:".length));
      if (event.error) throw new Error(event.error.message);
      output.append(event.choices?.[0]?.delta?.content ?? "");
    }
  }
}

/** @param {HTMLFormElement} form */
async function play(form) {
  const [section, output, request, explanation] = all("#response, #response pre, #request, #explanation");
  const fields = /** @type {Record<string, string>} */ (Object.fromEntries(new FormData(form)));
  const { key, ...chat } = fields;
  /** @param {Error} error */
  const fail = (error) => output.append(Object.assign(document.createElement("p"), { className: "problems", textContent: error.message }));
  for (const part of [output, request, explanation]) part.replaceChildren();
  section.hidden = false;
  // First, because the request itself changes what the limits have left.
  await load(explanation, "explain", { method: "POST", body: new URLSearchParams(fields) }).catch(() => false);
  const response = await fetch(new URL(`api/virtual-keys/${encodeURIComponent(key)}/chat`, root), {
    method: "POST",
    body: JSON.stringify({ ...chat, max_tokens: Number(chat.max_tokens) }),
  }).catch(fail);
  if (!response) return;
  await showStream(response, output).catch(fail);
  // The record reaches the database a moment later.
  const id = response.headers.get("x-request-id");
  for (let tries = 0; id && tries < 8; tries++) {
    await pause(500);
    if (await load(request, `requests/${id}`)) break;
  }
}

/** @param {HTMLInputElement} key */
async function suggestModels(key) {
  if (!key.value) return;
  const response = await fetch(new URL(`api/key-choices?key=${encodeURIComponent(key.value)}`, root));
  /** @type {string[]} */
  const models = (await response.json()).models ?? [];
  all("#models")[0].replaceChildren(...models.map((it) => new Option(it)));
}

/**
 * The page lists only the first keys, so the server searches the others.
 * @param {HTMLInputElement} key
 */
async function suggestKeys(key) {
  const search = key.value;
  const response = await fetch(new URL(`api/virtual-keys?search=${encodeURIComponent(search)}`, root));
  /** @type {{name: string, state: string}[]} */
  const keys = (await response.json()).data ?? [];
  if (key.value === search) all("#keys")[0].replaceChildren(...keys.filter((it) => it.state === "active").map((it) => new Option(it.name)));
}

/**
 * Keeps the checkboxes of a list in step with the line of text that the form submits.
 * @param {HTMLElement} picker
 */
function connectPicker(picker) {
  const form = /** @type {HTMLFormElement} */ (picker.closest("form"));
  const control = (name = "") => /** @type {HTMLInputElement} */ (form.elements.namedItem(name));
  const line = control(picker.dataset.field);
  const items = () => (line.value.match(/"(?:[^"\\]|\\.)*"|[^,\s][^,]*/g) ?? []).map((item) => item.trim());
  const showTicks = () => {
    const ticked = new Set(items());
    for (const box of /** @type {HTMLInputElement[]} */ (all("[type=checkbox]", picker))) box.checked = ticked.has(box.value);
  };
  // Lets the server distinguish a list that was emptied from one that was never touched.
  const marker = Object.assign(document.createElement("input"), { type: "hidden", name: `picked${line.name}` });
  picker.addEventListener("change", (event) => {
    const box = /** @type {HTMLInputElement} */ (event.target);
    if (box.type !== "checkbox") return;
    // The wildcard cannot stand beside names.
    const others = items().filter((item) => item !== box.value && item !== "*" && box.value !== "*");
    line.value = (box.checked ? [...others, box.value] : others).join(", ");
    picker.after(marker);
    showTicks();
  });
  line.addEventListener("input", showTicks);
  // Another provider has other models. Without an action, the server only renders the form again.
  let loading = new AbortController();
  control(picker.dataset.follows)?.addEventListener("change", async () => {
    loading.abort();
    loading = new AbortController();
    picker.replaceChildren();
    const body = new URLSearchParams(/** @type {string[][]} */ ([...new FormData(form)]));
    await load(picker, form.getAttribute("action") ?? "", { method: "POST", body, signal: loading.signal }).catch(() => false);
    showTicks();
  });
  // The browser restores the text of a page that the reader returns to.
  addEventListener("pageshow", showTicks);
  showTicks();
}

all(".picker").forEach(connectPicker);

document.addEventListener("input", (event) => {
  const { dataset, parentElement, value } = /** @type {HTMLInputElement} */ (event.target);
  if (!dataset.filter || !parentElement) return;
  for (const item of all(dataset.filter, parentElement)) {
    item.hidden = !(item.querySelector("label") ?? item).textContent.toLowerCase().includes(value.trim().toLowerCase());
  }
});

// Enter in the filter of a list would save the form.
document.addEventListener("keydown", (event) => {
  if (event.key === "Enter" && /** @type {HTMLElement} */ (event.target).dataset.filter) event.preventDefault();
});

document.addEventListener("submit", (event) => {
  const form = /** @type {HTMLFormElement} */ (event.target);
  const button = /** @type {HTMLButtonElement} */ (event.submitter);
  if (button.dataset.confirm && !confirm(button.dataset.confirm)) event.preventDefault();
  // After a row is added or removed, the page returns to its section.
  const section = button.closest("fieldset[id]");
  if (section) button.formAction = `${form.getAttribute("action")}#${section.id}`;
  if (form.matches("#playground")) {
    event.preventDefault();
    button.disabled = true;
    play(form).finally(() => button.removeAttribute("disabled"));
  }
  // A second submission would discard the response to the first, which may have the only copy of a new key.
  if (form.getAttribute("method") !== "post" || event.defaultPrevented) return;
  if (form.ariaBusy) event.preventDefault();
  form.ariaBusy = "true";
});

// The browser restores a page that the reader returns to as it was.
addEventListener("pageshow", () => {
  for (const form of all("form[aria-busy]")) form.ariaBusy = null;
});

document.addEventListener("click", async (event) => {
  const button = /** @type {HTMLElement} */ (event.target);
  const source = button.matches("[data-copy]") && button.previousElementSibling;
  if (!source) return;
  // Without HTTPS, only a page of localhost has the clipboard.
  if (navigator.clipboard) await navigator.clipboard.writeText(source.textContent);
  else getSelection()?.selectAllChildren(source);
  button.textContent = navigator.clipboard ? "Copied" : "Selected: now copy it";
});

const tooltip = Object.assign(document.createElement("div"), { className: "card tooltip", hidden: true });
all("main")[0].append(tooltip);
document.addEventListener("pointerover", ({ target, clientX, clientY }) => {
  tooltip.textContent = /** @type {HTMLElement} */ (target).dataset.tooltip ?? "";
  tooltip.hidden = !tooltip.textContent;
  tooltip.style.left = `${Math.max(0, Math.min(clientX + 16, innerWidth - tooltip.offsetWidth - 20))}px`;
  tooltip.style.top = `${Math.max(0, clientY - tooltip.offsetHeight - 8)}px`;
});

// Pages are made on the server, which learns the reader's time zone from a cookie.
const { timeZone } = Intl.DateTimeFormat().resolvedOptions();
const zoneCookie = `tyr_timezone=${timeZone}`;
const hasZoneCookie = () => document.cookie.split("; ").includes(zoneCookie);
if (!hasZoneCookie()) {
  // biome-ignore lint/suspicious/noDocumentCookie: the Cookie Store API needs HTTPS
  document.cookie = `${zoneCookie}; path=/; max-age=31536000; samesite=lax`;
  if (hasZoneCookie() && all("[data-timezone]").some((part) => part.dataset.timezone !== timeZone)) location.reload();
}

const phone = matchMedia("(width < 50rem)");
const foldMenu = () => all("#menu")[0]?.toggleAttribute("open", !phone.matches);
phone.addEventListener("change", foldMenu);
foldMenu();

all("[data-live]").forEach(keepLive);
for (const key of /** @type {HTMLInputElement[]} */ (all("input#key"))) {
  key.addEventListener("input", () => suggestKeys(key));
  key.addEventListener("change", () => suggestModels(key));
  suggestModels(key);
}
// A long search goes on by itself, unless the reader begins to narrow it.
for (const link of /** @type {HTMLAnchorElement[]} */ (all("[data-continue]"))) {
  setTimeout(() => all("form:focus-within").length || location.replace(link.href), 500);
}
