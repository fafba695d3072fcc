// SPDX-License-Identifier: Apache-2.0
// Keeps the user's place: the choices across a reload, the scroll position across Back, and the
// focus and the link under the pointer across a redraw.

const STORAGE_KEY = "shmbus";

// A browser that blocks cookies also denies the storage. The choices then last until a reload.
function unlessDenied(action) {
  try {
    return action();
  } catch {
    return null;
  }
}

const stored = unlessDenied(() => JSON.parse(sessionStorage.getItem(STORAGE_KEY))) || {};
const maps = new Map();

/** Returns a Map that survives a reload of this tab. Its keys and values must fit JSON. */
export function keptMap(name) {
  maps.set(name, new Map(stored[name]));
  return maps.get(name);
}

/** The states of the buttons, by name. */
export const choices = keptMap("choices");

// ---- the scroll position -----------------------------------------------------------------------

const visits = keptMap("visits");

/** Returns the object that is kept for the current entry of the browser's history. */
export function visit() {
  if (!history.state) history.replaceState(String(Math.random()), "");
  if (!visits.has(history.state)) visits.set(history.state, { scrollY: 0 });
  return visits.get(history.state);
}

// The browser would restore the position before the data has arrived, when the page is too short.
// So each draw tries again, until it succeeds or the user takes over.
history.scrollRestoration = "manual";
let shownVisit = visit();
let isRestoring = true;

for (const type of ["wheel", "pointerdown", "keydown"])
  addEventListener(type, () => (isRestoring = false), { passive: true });

function saveScroll() {
  if (!isRestoring) shownVisit.scrollY = scrollY;
}

addEventListener("pagehide", () => {
  saveScroll();
  const lists = Object.fromEntries([...maps].map(([name, map]) => [name, [...map]]));
  unlessDenied(() => sessionStorage.setItem(STORAGE_KEY, JSON.stringify(lists)));
});

// ---- drawing -----------------------------------------------------------------------------------

/** Returns the focus to an element that was moved, or to the control that has taken its name. */
function restoreFocus(old) {
  if (old.isConnected && old !== document.activeElement) old.focus({ preventScroll: true });
  if (old.isConnected || !old.name) return;

  const [control] = document.getElementsByName(old.name);
  if (!control) return;
  control.focus({ preventScroll: true });
  if (old.type === "search") control.setSelectionRange(old.selectionStart, old.selectionEnd);
}

let pointed = null; // the link or button in a row at which the user is pointing

addEventListener("pointermove", ({ target }) => {
  pointed = target.closest?.(":is(td, .record) :is(a, button)");
});
for (const type of ["wheel", "keydown"])
  addEventListener(type, () => (pointed = null), { passive: true });

/** Shifts the page so that `pointed` is at `top` again. A margin does what scrolling cannot. */
function restorePointed(top) {
  document.body.style.marginTop = "";
  if (!pointed?.isConnected) return;

  const shift = () => pointed.getBoundingClientRect().top - top;
  scrollBy(0, shift());
  document.body.style.marginTop = `${-shift()}px`;
}

/** Calls `draw`, which updates the document, and keeps the user's place. */
export function keepPlace(draw) {
  if (shownVisit !== visit()) {
    saveScroll();
    shownVisit = visit();
    isRestoring = true;
    pointed = null;
  }

  const focused = document.activeElement;
  const top = pointed?.getBoundingClientRect().top;
  draw();
  restoreFocus(focused);
  restorePointed(top);

  if (isRestoring) {
    scrollTo(0, shownVisit.scrollY);
    isRestoring = Math.abs(scrollY - shownVisit.scrollY) >= 1;
  }
}
