// The user's token. It stays in this tab, and leaves it only in the header `Authorization`.

import { percentDecode } from './bytes.js';
import { redraw } from './dom.js';
import { recall, remember } from './storage.js';

export const session = {
  token: recall('sessionStorage', 'token'),
  /** Counts the changes of the token. Data that was loaded with another token is discarded. */
  number: 0,
  /** The reason for showing the sign-in form. @type {'required' | 'rejected' | 'requested' | undefined} */
  signIn: undefined,
};

/** An empty token signs out. @param {string} token */
export function useToken(token) {
  // A header can't have other characters.
  const isValid = /^[!-~]*$/.test(token);
  session.token = isValid ? token : '';
  session.signIn = isValid ? undefined : 'rejected';
  session.number++;
  remember('sessionStorage', 'token', session.token);
  redraw();
}

export function requestSignIn() {
  session.signIn = 'requested';
}

/** Handles a 401 for a request of the session with this number. @param {number} number */
export function requireSignIn(number) {
  if (number !== session.number) return;
  const reason = session.token ? 'rejected' : 'required';
  useToken('');
  session.signIn = reason;
}

/** Takes the token from an address that ends with `#token=…`, and removes it from there. */
export function takeTokenFromAddress() {
  const token = /^#token=(.*)$/.exec(location.hash)?.[1];
  if (token === undefined) return;
  history.replaceState(null, '', '#/');
  useToken(percentDecode(token));
}
