import js from '@eslint/js';

const classes = ['AbortController', 'AbortSignal', 'Buffer', 'TextDecoder', 'TextEncoder', 'URL'];
const others = ['clearImmediate', 'clearTimeout', 'console', 'process', 'setImmediate', 'setTimeout'];
const globals = Object.fromEntries([...classes, ...others].map((name) => [name, 'readonly']));

export default [
  { ignores: ['types/'] },
  js.configs.recommended,
  {
    languageOptions: { globals },
    rules: {
      eqeqeq: 'error',
      'no-unused-vars': ['error', { argsIgnorePattern: '^_' }],
      'prefer-const': 'error',
    },
  },
];
