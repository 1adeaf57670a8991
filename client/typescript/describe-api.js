// Prints a line for each public name and member of the compiled client. `make compat` demands the previous release's lines.

import ts from "typescript";

const entries = ["dist/index.d.ts", "dist/testing.d.ts"];
const program = ts.createProgram(entries, { module: ts.ModuleKind.NodeNext, types: [] });
const checker = program.getTypeChecker();
const printer = ts.createPrinter({ removeComments: true });

function print(node) {
  const text = printer.printNode(ts.EmitHint.Unspecified, node, node.getSourceFile()).replace(/\s+/g, " ");
  // Callers cannot tell how a function destructures its parameter.
  return text.replace(/\(\{[^{}]*\}(\??):/, "(options$1:");
}

for (const entry of entries) {
  for (const exported of checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(entry)))) {
    const [declaration] = (exported.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported)
      .declarations;
    const parts = declaration.members
      ? [...(declaration.heritageClauses ?? []), ...declaration.members]
      : [declaration];
    for (const part of parts) console.log(`${entry} ${exported.name}: ${print(part).trim()}`);
  }
}
