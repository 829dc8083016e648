/** Tells large floats from large integers by their place, since JSON may write both with the same digits. */

/**
 * Where a value has floats, and where its integers must stay exact. A number is the index of a definition, and an
 * array has alternatives. An object has the shapes of members as `.name`, or that of all as `*`.
 */
export type Shape = "float" | "exact" | number | Shape[] | { [member: string]: Shape | undefined };

/** The shapes that a generated stub declares. */
export interface Shapes {
  /** Its members are the methods. */
  results: Shape;
  events: Shape;
  definitions: Shape[];
}

export const NO_SHAPES: Shapes = { results: [], events: [], definitions: [] };

/** Makes a `number` of each `bigint` in a place that only a float can have. */
export function withFloats(value: unknown, shape: Shape, definitions: Shape[]): unknown {
  if (value === null || (typeof value !== "object" && typeof value !== "bigint")) return value;
  // The loop also visits the cases that it adds.
  const cases = new Set([shape]);
  for (const one of cases) {
    if (typeof one === "number") cases.add(definitions[one] ?? []);
    else if (Array.isArray(one)) for (const alternative of one) cases.add(alternative);
  }
  if (cases.has("exact")) return value;
  if (typeof value === "bigint") return cases.has("float") ? Number(value) : value;
  const containers = [...cases].filter(hasMembers);
  if (containers.length === 0) return value;
  const members = value as Record<string, unknown>;
  for (const name of Object.keys(members)) {
    const inner = containers.map((container) => memberOf(container, name));
    members[name] = withFloats(members[name], inner, definitions);
  }
  return value;
}

export function memberOf(shape: Shape, name: string): Shape {
  return hasMembers(shape) ? (shape[`.${name}`] ?? shape["*"] ?? []) : [];
}

function hasMembers(shape: Shape): shape is Record<string, Shape | undefined> {
  return typeof shape === "object" && !Array.isArray(shape);
}
