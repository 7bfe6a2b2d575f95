import client from '../../clients/javascript/eslint.config.js';

const classes = ['Blob', 'Element', 'Event', 'EventTarget', 'FormData', 'HTMLElement', 'Text', 'URLSearchParams'];
const functions = ['atob', 'btoa', 'fetch', 'getSelection', 'matchMedia', 'reportError', 'requestAnimationFrame', 'setInterval'];
const objects = ['crypto', 'document', 'history', 'location', 'performance', 'window'];
const globals = Object.fromEntries([...classes, ...functions, ...objects].map((name) => [name, 'readonly']));

const markup = ['innerHTML', 'outerHTML', 'insertAdjacentHTML', 'style'];

export default [
  ...client,
  {
    languageOptions: { globals },
    rules: {
      'max-len': ['error', 140],
      'max-lines-per-function': ['error', 70],
      'no-restricted-properties': ['error', ...markup.map((property) => ({ property, message: 'Use the functions of dom.js.' }))],
    },
  },
];
