import js from "@eslint/js";
import { defineConfig } from "eslint/config";
import typescript from "typescript-eslint";

export default defineConfig({
  files: ["{src,driver,examples,test}/**/*.ts"],
  extends: [js.configs.recommended, typescript.configs.recommendedTypeChecked, typescript.configs.stylisticTypeChecked],
  languageOptions: { parserOptions: { project: ["tsconfig.json", "tsconfig.programs.json"] } },
  rules: {
    "max-lines": ["error", 500],
    "max-lines-per-function": ["error", { max: 70, skipComments: true }],
    // An empty setting counts as missing.
    "@typescript-eslint/prefer-nullish-coalescing": ["error", { ignorePrimitives: true }],
    "@typescript-eslint/no-floating-promises": [
      "error",
      { allowForKnownSafeCalls: [{ from: "package", package: "node:test", name: "test" }] },
    ],
  },
});
