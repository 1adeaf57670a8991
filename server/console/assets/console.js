// The console's only script: the key "/" for the search field, and live updates. Pages also work without it.
"use strict";

// The member sends an event each second.
const SILENCE_MS = 2800;
const RETRY_MS = 1000;
const REFUSED_RETRY_MS = 5000;
const RENEWAL_MS = 60000;
// Over HTTP/1.1, a browser opens six connections to a host for all windows together. One must stay free for pages.
const STREAMS_MAX = 5;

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

const resolved = (node) => (node.nodeName === "A" ? new URL(node.getAttribute("href"), location).href : undefined);

// Gives `old` the children of `fresh`. Nodes stay where they can, and so do focus, selection and typed text.
function patchChildren(old, fresh) {
  const wanted = [...fresh.childNodes];
  wanted.forEach((node, position) => {
    const present = old.childNodes[position];
    if (!present) old.append(node);
    // A link with the focus must not turn into a link to something else.
    else if (present.nodeName !== node.nodeName || present.href !== resolved(node)) present.replaceWith(node);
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

function warn(tone, word, cause, remedy) {
  update("connection", `<p class="notice ${tone}"><span class="state ${tone}">${word}</span> <span>${cause}
    You see the state of ${heard.toISOString().slice(11, 19)} UTC. ${remedy}</span></p>`);
}

function warnOfSilence() {
  warn("bad", "Not live", "This member sends no updates.", "The page keeps trying.");
}

// Windows tell each other when their streams begin and end. The oldest stream gives way to a new one.
const windows = new BroadcastChannel("oarlock-streams");
const ownId = Math.random();
const newerStreams = new Set();
const hasFewConnections = performance.getEntriesByType("navigation")[0]?.nextHopProtocol.startsWith("http/1");
let isPaused = false;

windows.onmessage = ({ data }) => {
  if (data.isOpen) newerStreams.add(data.id);
  else newerStreams.delete(data.id);
  if (source && hasFewConnections && newerStreams.size >= STREAMS_MAX) {
    disconnect();
    isPaused = true;
    warn("warning", "Paused", "Too many windows show this member.", "Click to go on.");
  }
};

function expectEvent() {
  clearTimeout(silence);
  silence = setTimeout(warnOfSilence, SILENCE_MS);
}

function disconnect() {
  source?.close();
  source = undefined;
  windows.postMessage({ id: ownId, isOpen: false });
  clearTimeout(silence);
  clearTimeout(retry);
}

// Hidden tabs give their connections up.
function connect() {
  disconnect();
  if (document.hidden) return;
  isPaused = false;
  newerStreams.clear();
  windows.postMessage({ id: ownId, isOpen: true });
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
  for (const use of ["focus", "click"]) addEventListener(use, () => isPaused && connect());
  // A stream cannot renew the login's cookie. If the request fails, the stream fails too, and says so.
  const renewal = `${document.querySelector(".brand").href}renew`;
  setInterval(() => source && fetch(renewal, { method: "HEAD" }).catch(() => null), RENEWAL_MS);
}
