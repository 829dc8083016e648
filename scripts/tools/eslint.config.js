// For the examples' pages and tests. Their types need generated files, so `raft-kv-plugin` checks those.

import js from "@eslint/js";
import ts from "typescript-eslint";

export default [js.configs.recommended, ...ts.configs.recommended];
