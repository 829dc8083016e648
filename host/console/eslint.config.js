import js from "@eslint/js";
import hooks from "eslint-plugin-react-hooks";
import { defineConfig } from "eslint/config";
import globals from "globals";
import ts from "typescript-eslint";

export default defineConfig(
  { ignores: ["dist"] },
  js.configs.recommended,
  // The tests pass functions to the browser.
  { languageOptions: { globals: { ...globals.nodeBuiltin, ...globals.browser } } },
  {
    files: ["src/**/*.{ts,tsx}"],
    // These rules know a ref of Preact only by a name that ends in `Ref`.
    extends: [ts.configs.recommendedTypeChecked, hooks.configs.flat["recommended-latest"]],
    languageOptions: { parserOptions: { projectService: true } },
  },
);
