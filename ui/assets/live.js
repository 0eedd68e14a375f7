// Keeps a page current by fetching it again and applying the differences. If its master stops
// answering, the same page is opened on another one. Everything else works without this script.

const REFRESH_MS = 3000;
const LOG_REFRESH_MS = 1000;
const PAGE_TIMEOUT_MS = 25000;
const PROBE_TIMEOUT_MS = 2000;

/**
 * Returns an element that every page has.
 * @param {string} id
 * @param {Document} page
 */
function part(id, page = document) {
  const element = page.getElementById(id);
  if (!element) throw new Error(`the response has no #${id}`);
  return element;
}

const form = /** @type {HTMLFormElement | null} */ (document.querySelector("#action"));
// The server reports elections after the term in which the page was opened.
const source = new URL(location.pathname + location.search, location.origin);
if (!source.searchParams.has("since_term")) {
  source.searchParams.set("since_term", part("cluster").dataset.term ?? "");
}

/** @param {Node} node */
function identity(node) {
  if (!(node instanceof Element)) return node.nodeName;
  // A focused link or button must not turn into another one.
  const names = ["data-key", "href", "action"];
  return [node.nodeName, ...names.map((name) => node.getAttribute(name))].join(" ");
}

/**
 * Changes `node` to match `wanted` in place, which keeps focus, typed text and scroll positions.
 * @param {Node} node
 * @param {Node} wanted
 */
function patch(node, wanted) {
  if (node.isEqualNode(wanted)) return;
  if (!(node instanceof Element && wanted instanceof Element)) {
    node.nodeValue = wanted.nodeValue;
    return;
  }
  if (node.id === "log" && isPaused(node)) return;
  for (const name of node.getAttributeNames()) {
    if (!wanted.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  }
  const children = [...wanted.childNodes];
  const identities = new Set(children.map(identity));
  for (const child of [...node.childNodes]) {
    if (!identities.has(identity(child))) child.remove();
  }
  children.forEach((child, index) => {
    const current = node.childNodes[index];
    if (current && identity(current) === identity(child)) patch(current, child);
    else node.insertBefore(child, current ?? null);
  });
  while (node.childNodes.length > children.length) node.lastChild?.remove();
}

/** @param {Element} log */
function isPaused(log) {
  const selection = getSelection();
  const isSelected = selection?.type === "Range" && log.contains(selection.anchorNode);
  return isSelected || log.scrollHeight - log.scrollTop - log.clientHeight > 24;
}

function scrollLog() {
  const log = document.getElementById("log");
  log?.scrollTo(0, log.scrollHeight);
}

/** @param {boolean} isOffline */
function showConnection(isOffline) {
  part("offline").hidden = !isOffline;
  part("cluster").hidden = isOffline;
  document.querySelector("header .actions")?.toggleAttribute("inert", isOffline);
  const isStale = isOffline || part("cluster").dataset.stale === "true";
  form?.querySelector("fieldset")?.toggleAttribute("disabled", isStale);
}

/** Returns whether to go on. After a 401, each further request would prompt for a password. */
async function refresh() {
  const response = await fetch(source, { signal: AbortSignal.timeout(PAGE_TIMEOUT_MS) });
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  const log = document.getElementById("log");
  const isFollowing = !log || !isPaused(log);
  for (const id of form ? ["cluster", "notices"] : ["cluster", "notices", "content"]) {
    patch(part(id), part(id, page));
  }
  if (isFollowing) scrollLog();
  showConnection(false);
  return response.status !== 401;
}

/** @param {string} origin */
async function probe(origin) {
  const signal = AbortSignal.timeout(PROBE_TIMEOUT_MS);
  await fetch(`${origin}/health`, { mode: "no-cors", cache: "no-store", signal });
  return origin;
}

/** Opens this page on another master if its own is down. Returns whether it does. */
async function failOver() {
  // A proxy in front of the masters still answers, and fails over by itself.
  if (await probe(location.origin).catch(() => null)) return false;
  const { peers = "", master = "" } = part("cluster").dataset;
  const origin = await Promise.any(peers.split(" ").filter(Boolean).map(probe)).catch(() => null);
  if (!origin) return false;
  // A definition may hold passwords and exceed the limit of a URL, so it stays in this page.
  if (document.querySelector(".editor")) {
    const title = `Master ${master} does not answer. Wait, or copy your changes to ${origin}/ui/`;
    part("offline").querySelector("strong")?.replaceChildren(title);
    return false;
  }
  const target = new URL(source.pathname + source.search, origin);
  target.searchParams.set("lost_master", master);
  for (const [name, value] of new FormData(form ?? undefined)) {
    if (document.getElementById(`field-${name}`)) target.searchParams.set(name, String(value));
  }
  location.replace(target);
  return true;
}

/** @param {number} milliseconds */
function pause(milliseconds) {
  return new Promise((resolve) => {
    setTimeout(resolve, milliseconds);
    document.onvisibilitychange = resolve;
  });
}

async function poll() {
  for (let delay = LOG_REFRESH_MS; ; ) {
    await pause(delay);
    delay = document.getElementById("log") ? LOG_REFRESH_MS : REFRESH_MS;
    try {
      if (!document.hidden && !(await refresh())) return;
    } catch {
      if (await failOver()) return;
      showConnection(true);
    }
  }
}

document.addEventListener("keydown", (event) => {
  const search = document.querySelector("input[type=search]");
  if (event.key === "/" && search instanceof HTMLInputElement && event.target !== search) {
    event.preventDefault();
    search.focus();
  }
});

// Notices are not part of the address that is bookmarked or shared.
const address = new URL(document.URL);
for (const name of ["done", "operation", "transaction", "since_term", "lost_master"]) {
  address.searchParams.delete(name);
}
if (address.search !== location.search) history.replaceState(null, "", address);

const navigation = document.querySelector("aside nav");
const current = navigation?.querySelector("[aria-current]");
navigation?.scrollTo((current?.getBoundingClientRect().left ?? 0) - innerWidth / 3, 0);
scrollLog();
if (part("cluster").dataset.master) poll();
