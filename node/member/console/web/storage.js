// Settings in the browser's storage. A browser can forbid that storage, and the console then works without it.

/** @typedef {'sessionStorage' | 'localStorage'} Area */

/** @param {Area} area @param {string} name */
export function recall(area, name) {
  try {
    return window[area].getItem(`annulus.${name}`) ?? '';
  } catch {
    return '';
  }
}

/** An empty value removes the setting. @param {Area} area @param {string} name @param {string} value */
export function remember(area, name, value) {
  try {
    if (value) window[area].setItem(`annulus.${name}`, value);
    else window[area].removeItem(`annulus.${name}`);
  } catch {
    // The setting lasts until the page is loaded again.
  }
}
