// The form that asks for a token.

import { h } from './dom.js';
import { LITERAL, button, notice, prose } from './parts.js';
import { session, useToken } from './session.js';

export function signInView() {
  const onsubmit = (/** @type {Event & {target: HTMLFormElement}} */ event) => {
    event.preventDefault();
    useToken(String(new FormData(event.target).get('token')).trim());
  };
  const field = { id: 'token', name: 'token', type: 'password', required: true, ...LITERAL };
  return h(
    'form.card.sign-in',
    { onsubmit },
    h('h1', 'Sign in'),
    h('p.muted', 'The console can do only what your token allows. The token stays in this tab until you close it.'),
    h('div', { role: 'alert' }, session.signIn === 'rejected' && notice('bad', 'The token is invalid or has expired.')),
    !window.isSecureContext && notice('warn', 'This connection is not encrypted. Open the console with https before you enter a token.'),
    h('label', { for: 'token' }, 'Token'),
    h('input', { ...field, mounted: (input) => input.focus() }),
    h('button.primary', 'Sign in'),
    session.signIn === 'requested' && button('Cancel', () => (session.signIn = undefined)),
    session.signIn === 'rejected' && button('Continue without a token', () => useToken('')),
    h('p.muted', prose('An administrator creates a token with `annulus access token create`.')),
  );
}
