// Dashboard: live updates, logs, filter, keys, copy, actions, theme. No dependencies. Loaded in <head>, so that the theme is
// set before the page is displayed.
"use strict";

const root = document.documentElement;
root.dataset.theme = localStorage.getItem("theme") ?? "";

const all = (selector, within = document) => [...within.querySelectorAll(selector)];
const byId = (id) => document.getElementById(id);
const parse = (html) => Object.assign(document.createElement("template"), { innerHTML: html }).content;

function toggleTheme() {
  const isDark = root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  root.dataset.theme = isDark ? "light" : "dark";
  localStorage.setItem("theme", root.dataset.theme);
}

// Shows a short message for a moment. Screen readers announce it.
let hiding;
function notify(text) {
  const said = byId("said");
  said.textContent = text;
  said.classList.remove("sr");
  clearTimeout(hiding);
  hiding = setTimeout(() => said.classList.add("sr"), 3000);
}

async function copy(code) {
  const command = code.textContent;
  getSelection().selectAllChildren(code);
  try {
    await navigator.clipboard.writeText(command);
  } catch {
    return; // The browser denied access to the clipboard. The command stays selected.
  }
  getSelection().removeAllRanges();
  notify(`Copied: ${command}`);
  const button = code.parentElement.querySelector(".copy");
  button?.classList.add("done");
  setTimeout(() => button?.classList.remove("done"), 1200);
}

// Copies the command of the element with the focus.
function copyFocused() {
  const code = document.activeElement.closest("li, .action")?.querySelector("code");
  code ? copy(code) : notify("No command is selected. Select one with j, k or Tab.");
}

let pointedService; // Service of the element under the pointer, or with the focus

const wantedText = () => byId("filter").value.trim().toLowerCase();

// Returns `true` if an element contains the text of the filter.
function matches(element) {
  const wanted = wantedText();
  const words = () => `${element.ariaLabel || element.textContent} ${element.dataset.service ?? ""}`;
  return !wanted || words().toLowerCase().includes(wanted);
}

// Hides rows and dims tasks that do not contain the text of the filter. The full name of a node selects all its tasks.
// Without a text, dims the tasks of all services except the pointed one.
function filter() {
  const wanted = wantedText();
  const isOnNode = (task) => task.closest(".node")?.querySelector("h3 a")?.textContent.toLowerCase() === wanted;
  for (const row of all("tbody tr:not(.group), .issue, .events li, .log li")) {
    row.hidden = !row.closest("[data-search]") && !matches(row);
  }
  for (const task of all(".task, .tile")) {
    const isOther = pointedService && task.dataset.service && task.dataset.service !== pointedService;
    task.classList.toggle("dim", wanted ? !matches(task) && !isOnNode(task) : Boolean(isOther));
  }
}

// Opens the only match of the filter. If there are several, moves the focus to the first one.
function openMatch() {
  const links = all("#main .go").filter((link) => link.offsetParent && matches(link.closest("tr, li") ?? link));
  const isOnly = new Set(links.map((link) => link.href)).size === 1;
  isOnly ? links[0].click() : links[0]?.focus();
}

// Lets the server filter a list of which the page only contains a part. The address keeps the text.
let searching;
function search() {
  clearTimeout(searching);
  if (!document.querySelector("[data-search]")) return;
  searching = setTimeout(() => {
    const address = new URL(location);
    address.searchParams.set("filter", byId("filter").value);
    history.replaceState(null, "", address);
    follow();
  }, 250);
}

// Every action asks once, and shows the command that does the same.
function ask(action) {
  const dialog = byId("ask");
  const command = action.querySelector("code").textContent;
  const [effect, code, number] = ["p", "code", "input"].map((name) => dialog.querySelector(name));
  const before = action.dataset.number; // Number of tasks. Other actions have no number.
  dialog.querySelector("h2").textContent = action.querySelector("b").textContent;
  number.value = before ?? 0;
  number.parentElement.hidden = !before;
  number.oninput = () => {
    const count = number.valueAsNumber;
    const isValid = Number.isSafeInteger(count) && count >= 0;
    const stopsAll = before > 0 && count === 0;
    number.setCustomValidity(isValid ? "" : "Enter a number.");
    code.textContent = before ? command.replace(/\d+$/, isValid ? count : "") : command;
    effect.textContent = stopsAll ? "Stops all tasks of the service." : action.dataset.effect;
    effect.classList.toggle("is-warn", stopsAll);
  };
  number.oninput();
  showOutcome("ready");
  dialog.showModal();
  (before ? number : dialog.querySelector(".main")).focus();
  if (before) number.select();
}

// Shows all keys, including those of the buttons and links on this page.
function showKeys() {
  const dialog = byId("all-keys");
  all(".own", dialog).forEach((row) => row.remove());
  for (const owner of all("#main [aria-keyshortcuts]")) {
    const row = parse('<div class="own"><dt><kbd></kbd></dt><dd></dd></div>').firstChild;
    row.querySelector("kbd").textContent = owner.getAttribute("aria-keyshortcuts");
    row.querySelector("dd").textContent = (owner.querySelector("b") ?? owner).textContent;
    dialog.querySelector("dl").append(row);
  }
  dialog.showModal();
}

const outcomeMarks = { busy: ["start", "busy"], done: ["done", "ok"], failed: ["bad", "bad"] };

// Shows the progress or the result of the command in the dialog.
function showOutcome(state, text = "") {
  const dialog = byId("ask");
  const [icon, tone] = outcomeMarks[state] ?? [];
  const outcome = dialog.querySelector(".outcome");
  outcome.innerHTML = icon ? `<svg class="mark is-${tone}" aria-hidden="true"><use href="#i-${icon}"/></svg>` : "";
  outcome.append(text);
  dialog.dataset.state = state;
  for (const control of all("input, .main", dialog)) control.disabled = state === "busy" || state === "done";
  const close = dialog.querySelector(".close");
  close.disabled = state === "busy";
  close.textContent = state === "done" ? "Close" : "Cancel";
  dialog.querySelector(".main").textContent = state === "failed" ? "Try again" : "Run";
}

// Runs the command of the dialog. The server accepts only commands that buttons have.
async function run(dialog) {
  const command = dialog.querySelector("code").textContent;
  showOutcome("busy", "Running");
  try {
    const response = await fetch("run", { method: "POST", body: command });
    const { succeeded, output } = response.ok ? await response.json() : { output: await response.text() };
    showOutcome(succeeded ? "done" : "failed", output || (succeeded ? "Done" : "The command failed without a message."));
  } catch {
    showOutcome("failed", "The dashboard has stopped, so the result is unknown. Start it again with the same command.");
  }
  if (!dialog.open) dialog.showModal(); // Browsers let users close the dialog with Escape. The result must not be lost.
  dialog.querySelector(dialog.dataset.state === "done" ? ".close" : ".main").focus();
}

function press(event) {
  const { key, target } = event;
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
  if (target.id === "filter") {
    if (key === "Enter") return openMatch();
    if (key !== "Escape") return;
    target.value = "";
    target.dispatchEvent(new Event("input", { bubbles: true }));
    return target.blur();
  }
  if (key === "j" || key === "k") {
    // Problems, nodes, services and events have a link with this class.
    const stops = all(".go").filter((link) => link.offsetParent);
    const next = stops.indexOf(document.activeElement) + (key === "j" ? 1 : -1);
    return stops[Math.max(0, Math.min(stops.length - 1, next))]?.focus();
  }
  if (key === "c") return copyFocused();

  // Any element can own a key: aria-keyshortcuts="x"
  const owner = document.querySelector(`[aria-keyshortcuts="${CSS.escape(key)}"]`);
  if (!owner) return;
  event.preventDefault();
  owner.id === "filter" ? owner.focus() : owner.click();
}

// Changes `old` into `next`, and keeps unchanged elements, so that the selection and open details stay.
function morph(old, next) {
  if (old.isEqualNode(next)) return;
  if (old.nodeType !== Node.ELEMENT_NODE || old.nodeName !== next.nodeName || old.id !== next.id) {
    return old.replaceWith(next);
  }
  if (old.nodeName === "TIME" && old.dateTime === next.dateTime) return;
  for (const name of old.getAttributeNames()) {
    if (!next.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) !== value && name !== "open") old.setAttribute(name, value);
  }
  if (old.hasAttribute("data-live")) return; // The script itself fills this element.
  const own = new Map([...old.children].map((element) => [element.id, element]));
  let at = old.firstChild;
  for (const child of [...next.childNodes]) {
    const same = child.id ? own.get(child.id) : at && !at.id ? at : null;
    if (same && same === at) at = at.nextSibling;
    else old.insertBefore(same ?? child, at);
    if (same) morph(same, child);
  }
  while (at) {
    const rest = at.nextSibling;
    at.remove();
    at = rest;
  }
}

const dayClock = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short", hour: "2-digit", minute: "2-digit" });

// Shows the values of all charts at the time under the pointer. A click opens the logs of this time.
function pointAtChart({ type, target, clientX }) {
  const chart = target.closest?.("[data-values]");
  if (!chart) return all(".axis b").forEach((label) => label.replaceChildren());
  const { start, step, logs } = byId("charts").dataset;
  const { left, width } = chart.getBoundingClientRect();
  const index = Math.floor((Math.max(0, clientX - left) / width) * chart.viewBox.baseVal.width);
  const from = Number(start) + index * step;
  for (const other of all("[data-values]")) {
    const value = other.dataset.values.split("|")[index] || "no value";
    other.parentElement.querySelector(".axis b").textContent = `${dayClock.format(from * 1000)}: ${value}`;
  }
  if (type === "click" && logs) location.assign(`${logs}&from=${from}&to=${from + Number(step)}#logs`);
}

// Shows times in the time zone of the browser. Times that are older than a day become dates.
function localize() {
  for (const time of all("time:not(.log time)")) {
    const at = new Date(time.dateTime);
    const isOld = "past" in time.dataset && Date.now() - at > 86_400_000;
    if ("day" in time.dataset) time.textContent = dayClock.format(at);
    else time.textContent = isOld ? at.toLocaleDateString("en-GB", { day: "numeric", month: "short" }) : at.toLocaleTimeString("en-GB");
  }
}

// State of the connection. `reason` is empty while the page is up to date. Times are in milliseconds of this computer.
const connection = { source: null, server: null, reason: "", updated: Date.now(), heard: Date.now() };
const SILENCE_MAX = 15_000; // The server sends a message every 5 s, unless the daemon does not respond.

const isLive = () => connection.source?.readyState === EventSource.OPEN && !connection.reason;

function ageText(milliseconds) {
  const seconds = Math.round(milliseconds / 1000);
  if (seconds < 120) return `${seconds} s`;
  return seconds < 7200 ? `${Math.floor(seconds / 60)} min` : `${Math.floor(seconds / 3600)} h`;
}

// Shows why the data is outdated, and its age. Screen readers only announce the reason.
function showConnection(reason = connection.reason) {
  connection.reason = reason;
  const isSilent = connection.source?.readyState < EventSource.CLOSED && Date.now() - connection.heard > SILENCE_MAX;
  const text = reason || (isSilent ? "The cluster does not respond." : "");
  const [shown, age] = byId("lost").children;
  if (text !== shown.textContent) byId("said").textContent = text || "Connected again.";
  shown.textContent = text;
  age.textContent = `This data is ${ageText(Date.now() - connection.updated)} old.`;
  const panel = document.querySelector("#unavailable .empty"); // A page without data, which only contains the reason.
  if (panel && text) panel.textContent = text;
  byId("lost").hidden = !text || Boolean(panel);
  byId("main").classList.toggle("outdated", Boolean(text));
  byId("live").firstElementChild.textContent = text ? "No connection" : byId("no-leader") ? "No leader" : "Live";
}

function receive({ server, update, lost, log }, lastEventId) {
  // After the dashboard has stopped, another user's program could listen on its port.
  connection.server ??= server;
  if (server !== connection.server) return;
  if (log) return appendLog(log.html, lastEventId);
  connection.heard = Date.now();
  if (lost) return showConnection(lost.reason);
  connection.updated = connection.heard;
  document.title = update.title;
  const focused = document.activeElement;
  for (const { id, html } of update.parts) {
    if (byId(id)) morph(byId(id), parse(html).firstElementChild);
  }
  if (focused !== document.activeElement) focused.focus({ preventScroll: true }); // An element loses the focus if it moves.
  document.querySelector("#live time").dateTime = update.time;
  localize();
  showConnection("");
  filter();
  // The browser would otherwise connect again, which starts another shell.
  if (document.querySelector("#shell[data-ended]")) connection.source.close();
}

// The server sends the parts of this page that have changed, and new log lines. Pages in the background are disconnected,
// because browsers only open six connections to a server. A shell ends with its connection, so it stays connected.
function follow() {
  if (connection.source && byId("shell")) return;
  connection.source?.close();
  if (document.hidden && !byId("shell")) return;
  connection.heard = Date.now();
  const query = new URLSearchParams(location.search);
  if (logEnd) query.set("after", logEnd);
  else byId("log-lines")?.replaceChildren(); // The output of a terminal has no times, so the server sends it again.
  const source = new EventSource(`live/${location.pathname.split("/").pop()}?${query}`);
  connection.source = source;
  source.onmessage = (event) => receive(JSON.parse(event.data), event.lastEventId);
  source.onerror = () => {
    showConnection("The dashboard has stopped. Start it again with the same command.");
    // The browser reconnects by itself, except after an unexpected response.
    if (source.readyState === EventSource.CLOSED) setTimeout(() => connection.source === source && follow(), 5000);
  };
}

const LOG_LINES_MAX = 1000;
const logClock = new Intl.DateTimeFormat("en-GB", { hour: "2-digit", minute: "2-digit", second: "2-digit", fractionalSecondDigits: 3 });
let logEnd = ""; // Time of the newest line
let isLogFull = false;

// Appends lines. Old lines are only removed while the user follows the log, so that the position stays the same.
function appendLog(html, end) {
  const list = byId("log-lines");
  if (!list) return;
  const isFollowing = byId("follow-log").checked;
  isLogFull = !isFollowing && list.childElementCount > 5 * LOG_LINES_MAX;
  if (isLogFull) return;
  const lines = parse(html);
  for (const time of all("time[datetime]", lines)) time.textContent = logClock.format(new Date(time.dateTime));
  byId("log-note")?.remove();
  list.append(lines);
  logEnd = end || logEnd;
  filter();
  if (!isFollowing) return;
  while (list.childElementCount > LOG_LINES_MAX) list.firstElementChild.remove();
  list.scrollTop = list.scrollHeight;
}

addEventListener("DOMContentLoaded", () => {
  localize();
  byId("filter").value = new URLSearchParams(location.search).get("filter") ?? "";
  follow();
  setInterval(showConnection, 1000);
  document.addEventListener("visibilitychange", follow);
  document.addEventListener("keydown", press);
  for (const type of ["mousemove", "click"]) document.addEventListener(type, pointAtChart);
  document.addEventListener("input", ({ target }) => {
    if (target.id !== "filter") return;
    filter();
    search();
  });
  document.addEventListener("change", ({ target }) => {
    if (target.id !== "follow-log" || !target.checked) return;
    byId("log-lines").scrollTop = byId("log-lines").scrollHeight;
    if (isLogFull) follow(); // Requests the lines that were not appended.
  });
  document.addEventListener("scroll", ({ target }) => {
    if (target.id !== "log-lines") return;
    const isAtEnd = target.scrollTop + target.clientHeight > target.scrollHeight - 8;
    if (isAtEnd !== byId("follow-log").checked) byId("follow-log").click();
  }, true);
  const dialog = byId("ask");
  dialog.addEventListener("cancel", (event) => dialog.dataset.state === "busy" && event.preventDefault());
  dialog.addEventListener("submit", (event) => {
    event.preventDefault();
    run(dialog);
  });
  document.addEventListener("click", ({ target }) => {
    const button = target.closest("button");
    if (!button) return;
    if (button.matches(".copy")) copy(button.closest(".cmd").querySelector("code"));
    if (button.matches(".action")) ask(button);
    if (button.matches(".close")) button.closest("dialog").close();
    if (button.id === "theme") toggleTheme();
    if (button.id === "help") showKeys();
  });
  for (const type of ["mouseover", "focusin"]) {
    document.addEventListener(type, ({ target }) => {
      const tile = target.closest(".tile");
      if (tile) byId("info").textContent = tile.ariaLabel;
      const service = target.closest("[data-service]")?.dataset.service;
      if (service === pointedService) return;
      pointedService = service;
      filter();
    });
  }
});
