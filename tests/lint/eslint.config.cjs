'use strict'

const js = require('@eslint/js')
const globals = require('globals')

module.exports = [
  js.configs.recommended,
  { files: ['tests/**/*.{js,cjs,mjs}'], languageOptions: { globals: globals.node } },
  { ignores: ['tests/**'], languageOptions: { globals: globals.browser } },
]
