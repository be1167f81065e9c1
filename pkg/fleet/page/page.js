// Replaces the parts marked data-live by those of a new answer. The form is none of them, so it keeps what is typed.
"use strict";
const interval = 15000, patience = 10000;
const warning = document.getElementById("stale");
let updated = Date.now(), asked = updated, title = document.title;

function markStale(reason) {
  const text = `Not up to date. ${reason} You see the state of ${new Date(updated).toLocaleString()}. Trying again.`;
  if (warning.textContent !== text) warning.textContent = text;
  document.body.classList.add("stale");
  document.title = "Not up to date · " + title;
}

function replace(part, fresh) {
  if (part.innerHTML === fresh.innerHTML) return;
  const links = () => [...part.querySelectorAll("a")];
  const same = a => a.href === focused.href, focused = document.activeElement;
  const index = links().filter(same).indexOf(focused);
  part.replaceChildren(...fresh.childNodes);
  links().filter(same)[index]?.focus({preventScroll: true});
}

async function refresh() {
  const mine = asked = Date.now();
  let reason = "The hub does not answer, or your login has ended.";
  try {
    const answer = await fetch(location.href, {redirect: "error", signal: AbortSignal.timeout(patience)});
    const fresh = new DOMParser().parseFromString(await answer.text(), "text/html");
    if (mine !== asked) return;
    if (!fresh.getElementById("updated")) {
      if (answer.status === 401 || answer.status === 403) reason = "Your login is refused.";
      throw new Error(reason);
    }
    if (fresh.body.dataset.view !== document.body.dataset.view) return location.reload();
    const {scrollX, scrollY} = window;
    for (const part of document.querySelectorAll("[data-live]")) replace(part, fresh.getElementById(part.id));
    warning.textContent = "";
    document.body.classList.remove("stale");
    document.title = title = fresh.title;
    updated = Date.now();
    scrollTo(scrollX, scrollY);
  } catch {
    if (mine === asked) markStale(reason);
  }
}

// Timers stand still while a laptop sleeps or a tab is hidden, so this goes by the clock.
function check() {
  const now = Date.now();
  if (now - updated > 5 * interval && !warning.textContent) markStale("The page was paused.");
  if (Math.abs(now - asked) >= interval) refresh();
}
setInterval(check, 1000);
document.addEventListener("visibilitychange", check);
addEventListener("online", refresh);
