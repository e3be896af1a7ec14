// scripts/lint copies this file next to its npm packages. Patterns are relative to the repository.
import js from '@eslint/js';
import { defineConfig } from 'eslint/config';
import globals from 'globals';
import typescript from 'typescript-eslint';

export default [
  js.configs.recommended,
  {
    rules: {
      eqeqeq: ['error', 'smart'],
      'no-eval': 'error',
      'no-implied-eval': 'error',
      'no-unused-vars': ['error', { argsIgnorePattern: '^_', ignoreRestSiblings: true }],
      'no-var': 'error',
      'prefer-const': 'error',
    },
  },
  ...defineConfig({ files: ['**/*.ts', '**/*.mts'], extends: [typescript.configs.recommended] }),
  { ignores: ['src/**', 'examples/*/page.mjs'], languageOptions: { globals: globals.node } },
  // Tests and benchmarks contain functions that run in a page.
  { files: ['src/**', 'examples/*/page.mjs', 'tests/**', 'bench/**'], languageOptions: { globals: globals.browser } },
];
