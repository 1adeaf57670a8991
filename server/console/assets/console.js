// The console's only script: the key "/" for the search field, and live updates. Pages also work without it.
"use strict";

// The member sends an event each second.
const SILENCE_MS = 2800;
const RETRY_MS = 1000;
const REFUSED_RETRY_MS = 5000;

addEventListener("keydown", (event) => {
  const search = document.getElementById("search");
  const isTyping = event.target.matches("input, textarea, select");
  if (event.key === "/" && search && !isTyping && !event.ctrlKey && !event.metaKey) {
    event.preventDefault();
    search.focus();
    search.select();
  }
});

// The message after an action is not part of the address that one sends to a colleague.
if (/[?&]done=/.test(location.search)) {
  history.replaceState(null, "", location.pathname + location.search.replace(/[?&]done=.*/, ""));
}

// Gives `old` the children of `fresh`. Nodes stay where they can, and so do focus, selection and typed text.
function patchChildren(old, fresh) {
  const wanted = [...fresh.childNodes];
  wanted.forEach((node, position) => {
    const present = old.childNodes[position];
    if (!present) old.append(node);
    else if (present.nodeName !== node.nodeName) present.replaceWith(node);
    else if (!present.isEqualNode(node)) patch(present, node);
  });
  while (old.childNodes.length > wanted.length) old.lastChild.remove();
}

function patch(old, fresh) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    old.nodeValue = fresh.nodeValue;
    return;
  }
  for (const name of old.getAttributeNames()) {
    if (name !== "open" && !fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  patchChildren(old, fresh);
}

function update(id, markup) {
  const template = document.createElement("template");
  template.innerHTML = markup;
  patchChildren(document.getElementById(id), template.content);
}

let source, silence, retry;
let heard = new Date();

function warnOfSilence() {
  update("connection", `<p class="notice bad"><span class="state bad">Not live</span> <span>This member sends no
    updates. You see the state of ${heard.toLocaleTimeString()}. The page keeps trying.</span></p>`);
}

function expectEvent() {
  clearTimeout(silence);
  silence = setTimeout(warnOfSilence, SILENCE_MS);
}

function disconnect() {
  source?.close();
  clearTimeout(silence);
  clearTimeout(retry);
}

// Browsers open only six connections to a host for all tabs together, so hidden tabs give theirs up.
function connect() {
  disconnect();
  if (document.hidden) return;
  expectEvent();
  source = new EventSource(location.pathname + location.search);
  source.onmessage = (event) => {
    heard = new Date();
    expectEvent();
    update("connection", "");
    for (const [id, markup] of Object.entries(JSON.parse(event.data))) update(id, markup);
  };
  source.addEventListener("logout", () => location.reload());
  source.onerror = async () => {
    const isRefused = source.readyState === EventSource.CLOSED;
    disconnect();
    warnOfSilence();
    retry = setTimeout(connect, isRefused ? REFUSED_RETRY_MS : RETRY_MS);
    if (!isRefused) return;
    const response = await fetch(location.href, { method: "HEAD" }).catch(() => null);
    if (response?.status === 401) location.reload();
  };
}

if (document.querySelector("main[data-live]")) {
  document.addEventListener("visibilitychange", connect);
  addEventListener("pageshow", connect);
  addEventListener("pagehide", disconnect);
}
