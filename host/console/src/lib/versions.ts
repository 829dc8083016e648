/** The order of a plugin's versions. */

import type { PluginName } from "../api/types";
import { byName } from "./format";

type Versioned = Pick<PluginName, "name" | "version">;

/** A version without its pre-release and its build. */
export const releaseOf = ({ version }: Versioned): string => version.replace(/[-+].*/, "");

const preReleaseOf = ({ version }: Versioned): string | undefined => /^[^-+]*-([^+]*)/.exec(version)?.[1];

/** By name, and then the lowest version first. A pre-release comes before its release. */
export function byVersion(one: Versioned, other: Versioned): number {
  const [first, second] = [preReleaseOf(one), preReleaseOf(other)];
  const amongPreReleases = first && second ? byName(first, second) : Number(!first) - Number(!second);
  return byName(one.name, other.name) || byName(releaseOf(one), releaseOf(other)) || amongPreReleases;
}

export const isOlder = (one: Versioned, other: Versioned): boolean =>
  one.name === other.name && byVersion(one, other) < 0;
