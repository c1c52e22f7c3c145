// Lint rules for the web UI's scripts and the browser tests. Run them with `tests/run javascript`.
import { createRequire } from "node:module";

const require = createRequire(`${process.env.BROWSER_MODULES}/`);
const globals = require("globals");

export default [
  require("@eslint/js").configs.recommended,
  {
    // Tests need the browser's globals too, for the functions that they evaluate in a page.
    languageOptions: { globals: globals.browser },
    rules: { eqeqeq: "error", "no-eval": "error", "no-var": "error", "prefer-const": "error" },
  },
  { files: ["**/*.mjs"], languageOptions: { globals: globals.nodeBuiltin } },
];
