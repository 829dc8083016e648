/**
 * Checks and bundles the project in the current folder, for `raft-kv-plugin`. Its argument is the library's folder.
 *
 * It prints four parts, each on a new line: the name, the version, the optional features that the plugin uses, and
 * the bundle. After a mistake of the author it exits with 10.
 */

import { readFileSync, realpathSync } from "node:fs";

import { bundle } from "./bundle.js";
import { Describer } from "./describe.js";
import { Fault, Project } from "./project.js";

function nameAndVersion(): [string, string] {
  const { name, version } = JSON.parse(readFileSync("package.json", "utf8").replace(/^\uFEFF/, "")) as Record<
    string,
    unknown
  >;
  if (typeof name !== "string" || typeof version !== "string" || /\s/.test(name + version)) {
    throw new Fault('package.json: error: a plugin needs a "name" and a "version"');
  }
  return [name.replace(/^@.*\//, ""), version];
}

try {
  const library = realpathSync(process.argv.at(-1) ?? "");
  const project = Project.checked(library);
  const description = new Describer(project).describe();
  const { code, hasZones } = await bundle(library, description);
  const features = [description.$caller && "caller", description.$messages && "messages", hasZones && "zones"];
  process.stdout.write([...nameAndVersion(), features.filter(Boolean).join(" "), code].join("\n"));
} catch (error) {
  if (!(error instanceof Fault)) throw error;
  console.error(error.message);
  process.exitCode = 10;
}
