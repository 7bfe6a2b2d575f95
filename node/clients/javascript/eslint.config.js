import js from '@eslint/js';

const NODE_GLOBALS = 'AbortController AbortSignal Buffer TextDecoder TextEncoder URL clearImmediate clearTimeout console process setImmediate setTimeout';
const globals = Object.fromEntries(NODE_GLOBALS.split(' ').map((name) => [name, 'readonly']));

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
