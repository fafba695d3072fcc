// SPDX-License-Identifier: Apache-2.0
// The rules of tests/lint/eslint/run.sh. This is CommonJS, because only require() searches
// NODE_PATH, and the packages are in the build directory.
const js = require("@eslint/js");
const globals = require("globals");

const web = "busd/console/web/*.js";

module.exports = [
  js.configs.recommended,
  {
    rules: {
      eqeqeq: ["error", "smart"],
      "max-len": ["error", 100],
      "no-shadow": "error",
      "no-var": "error",
      "prefer-const": "error",
      semi: "error",
    },
  },
  { files: [web], languageOptions: { globals: globals.browser } },
  { ignores: [web], languageOptions: { globals: globals.node } },
];
