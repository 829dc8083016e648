// Expressions that give the same result in a plugin as in Node.js. Many break the types on purpose.

import * as msgpack from "@msgpack/msgpack";
import * as uuid from "uuid";
import * as nanoid from "nanoid";
import dayjs from "dayjs";
import * as luxon from "luxon";
import * as dec from "decimal.js";
import * as immer from "immer";
import * as fflate from "fflate";
import * as sha from "@noble/hashes/sha2.js";
import * as pb from "@bufbuild/protobuf/wire";
import * as croner from "croner";
import * as cuid from "@paralleldrive/cuid2";
import semver from "semver";
import * as yjs from "yjs";
import * as z from "zod";

const bytes = (...values) => new Uint8Array(values);
const attempt = (work) => {
  try {
    return work();
  } catch (error) {
    return error.name;
  }
};
const sorted = (texts) => texts.sort((a, b) => a.localeCompare(b));
/** Lists of up to five items, the same in every run. */
function drawn(items, count) {
  let seed = 1;
  const next = (limit) => (seed = (seed * 48271) % 2147483647) % limit;
  return Array.from({ length: count }, () => Array.from({ length: next(6) }, () => items[next(items.length)]));
}
/** Decodes in one piece, strictly, and byte by byte. */
function decoded(label, items) {
  const decoder = new TextDecoder(label);
  return drawn(items, 150)
    .map((list) => bytes(...list.flat()))
    .map((all) => [
      decoder.decode(all),
      attempt(() => new TextDecoder(label, { fatal: true, ignoreBOM: true }).decode(all)),
      Array.from(all, (one) => decoder.decode(bytes(one), { stream: true })).join("") + decoder.decode(),
    ]);
}
const PARTS = "href origin protocol username password host hostname port pathname search hash".split(" ");
const URLS = [
  "https://a:b@Example.COM:443/x/../y z?q=ü#é",
  " http://Bücher.example/ü ",
  "https://例え。テスト:81",
  "http://faß.example",
  "http://%C3%BC.example",
  "http://xn--bcher-kva.example",
  "http://ü／x",
  "http://ü x",
  "http://0x7f.1",
  "http://[0:0::1]:80",
  "mailto:a@example.com",
  "foo://ü/a",
  "file:///a/b",
  "http://a:99999",
  "nothing",
  "//ü.example",
  "../c?d",
  "",
];

export const expressions = {
  sortLocale: () => ["bob", "Zoe", "adam", "Émile", "Carl"].sort((a, b) => a.localeCompare(b)),
  numLocale: () => (1234567.891).toLocaleString(),
  dateLocale: () => new Date(0).toLocaleDateString(),
  utf16: () => new TextDecoder("utf-16le").decode(bytes(104, 0, 105, 0)),
  latin1: () => new TextDecoder("latin1").decode(bytes(0xc3, 0xa9)),
  bom: () => JSON.parse(new TextDecoder().decode(bytes(0xef, 0xbb, 0xbf, 49))),
  stream: () => {
    const d = new TextDecoder();
    return d.decode(bytes(0xc3), { stream: true }) + d.decode(bytes(0xa9));
  },
  encodeInto: () => new TextEncoder().encodeInto("hi", new Uint8Array(4)),
  enc10k: () => new TextEncoder().encode("a".repeat(1e4)).length,
  enc50k: () => new TextEncoder().encode("a".repeat(5e4)).length,
  enc100k: () => new TextEncoder().encode("a".repeat(1e5)).length,
  dec30k: () => new TextDecoder().decode(new Uint8Array(3e4).fill(97)).length,
  dec100k: () => new TextDecoder().decode(new Uint8Array(1e5).fill(97)).length,
  assert: () => {
    console.assert(true);
    return 1;
  },
  perf: () => typeof performance,
  micro: () => typeof queueMicrotask,
  usp: () => typeof URLSearchParams,
  atobBad: () => {
    try {
      atob("*");
    } catch (e) {
      return e.name;
    }
  },
  btoaBad: () => {
    try {
      btoa("€");
    } catch (e) {
      return e.name;
    }
  },
  groupBy: () => Object.groupBy([1, 2, 3], (x) => x % 2),
  vflag: () => /[\p{L}--[a-z]]/v.test("É"),
  resolvers: () => typeof Promise.withResolvers,
  resize: () => new ArrayBuffer(1, { maxByteLength: 4 }).resizable,
  big: () => String(2n ** 200n / 7n),
  norm: () => "é".normalize("NFD").length,
  upper: () => "ßıİ".toUpperCase(),
  fixed: () => [
    (1.005).toFixed(2),
    (2.5).toFixed(0),
    (0.5).toFixed(0),
    (1e21).toFixed(2),
    0.1 + 0.2,
    5e-324,
    (255.5).toString(16),
  ],
  dates: () =>
    [
      "2030-01-31",
      "2030-01-31T12:00",
      "2030-01-31 12:00:00",
      "Jan 31 2030",
      "01/31/2030",
      "2030-02-30",
      "Thu, 31 Jan 2030 12:00:00 GMT",
      "2030-01-31T12:00:00.123456+02:00",
      "2030-13-01",
      "2030-01-31T25:00:00Z",
      "31/01/2030",
      "2030-01-31 12:00:00+02",
    ].map((s) => new Date(s)),
  tz: () => [
    new Date(2030, 6, 1).toISOString(),
    new Date(2030, 6, 1).getTimezoneOffset(),
    new Date(2050, 0, 1).getDay(),
    new Date(-1e12).getFullYear(),
  ],
  math: () => [
    Math.sin(1e10),
    Math.pow(10, -5),
    Math.exp(1),
    Math.round(-0.5),
    Math.hypot(3, 4),
    Math.log10(1000),
    10 ** 308,
  ],
  stable: () =>
    Array.from({ length: 30 }, (_, i) => [i % 3, i])
      .sort((a, b) => a[0] - b[0])
      .map((x) => x[1])
      .join(),
  spread: () => Math.max(...new Array(20000).fill(1)),
  spread70: () => Math.max(...new Array(70000).fill(1)),
  regex: () => /^(a|b)*$/.test("ab".repeat(20000)),
  nest: () => JSON.stringify(JSON.parse("[".repeat(300) + "]".repeat(300))).length,
  rec: () => {
    const f = (n) => (n ? 1 + f(n - 1) : 0);
    return f(450);
  },
  nul: () => "a\0b",
  msgShort: () => msgpack.decode(msgpack.encode({ a: "x".repeat(50) })).a.length,
  msgLong: () => msgpack.decode(msgpack.encode({ a: "x".repeat(51) })).a.length,
  uuid: () => [uuid.v4().length, uuid.v7().length, uuid.v5("a", uuid.v5.DNS)],
  nanoid: () => nanoid.nanoid().length,
  dayjs: () => dayjs("2030-01-31").add(1, "month").format(),
  luxon: () => luxon.DateTime.fromISO("2030-01-31T00:00Z", { zone: "utc" }).plus({ months: 1 }).toISO(),
  dec: () => new dec.Decimal("0.1").plus("0.2").toString(),
  immer: () =>
    immer.produce({ a: 1 }, (d) => {
      d.a++;
    }),
  fflate: () => fflate.strFromU8(fflate.inflateSync(fflate.deflateSync(fflate.strToU8("héllo")))),
  sha: () => sha.sha256(bytes(1))[0],
  pb: () => new pb.BinaryReader(new pb.BinaryWriter().string("héllo".repeat(30)).finish()).string().length,
  croner: () => new croner.Cron("0 9 * * 1").nextRun(new Date(0)),
  cuid: () => cuid.createId().length,
  semver: () => semver.satisfies("1.2.3", "^1"),
  yjs: () => {
    const d = new yjs.Doc();
    d.getText("t").insert(0, "héllo");
    const e = new yjs.Doc();
    yjs.applyUpdate(e, yjs.encodeStateAsUpdate(d));
    return e.getText("t").toString();
  },

  utf8: () => decoded(" UTF8", [97, 0xc3, 0xa9, 0xe2, 0x82, 0xed, 0xf0, 0x9f, 0xff, [0xf0, 0x9f, 0x98, 0x80]]),
  utf16be: () =>
    decoded("utf-16be", [
      [0, 97],
      [0xd8, 0x3d],
      [0xde, 0],
    ]),
  cutMark: () => {
    const decoder = new TextDecoder();
    return [0xef, 0xbb, 0xbf, 0xef, 0xbb, 0xbf].map((one) => decoder.decode(bytes(one), { stream: true }));
  },
  view: () =>
    [new DataView(bytes(97, 98, 99).buffer, 1, 1), bytes(97).buffer, undefined, "a"].map((one) =>
      attempt(() => new TextDecoder().decode(one)),
    ),
  into: () =>
    Array.from({ length: 13 }, (_, size) => {
      const target = new Uint8Array(size);
      return [new TextEncoder().encodeInto("a😀é\ud800z", target), ...target];
    }),
  large: () => new TextDecoder().decode(new TextEncoder().encode("aé😀".repeat(50000))).length,
  windows: () => Array.from(new TextDecoder("ascii").decode(bytes(0x80, 0x9f)), (one) => one.charCodeAt(0)),
  japanese: () => new TextDecoder("shift_jis").encoding,
  accents: () => sorted(drawn([..."aAáÄæeEéèoøÖsß"], 300).map((list) => list.join(""))),
  scripts: () => sorted(drawn([..." _-.@019lŁzZиЙйеёяάΣς"], 300).map((list) => list.join(""))),
  ascii: () => sorted(Array.from({ length: 95 }, (_, place) => String.fromCharCode(32 + place))),
  manyNames: () => sorted(Array.from({ length: 600 }, (_, place) => `user ${(place * 7919) % 600}`))[7],
  unknownLetters: () => "가".localeCompare("나"),
  numeric: () => "a2".localeCompare("a10", undefined, { numeric: true }),
  numbers: () =>
    [
      0,
      -0,
      100,
      -1000,
      0.0005,
      1.0005,
      999.9996,
      -1e-7,
      1e21,
      NaN,
      -Infinity,
      -123456n,
      new Int32Array([1000]),
    ].toLocaleString(),
  times: () => [0, 43200000, 1e12, NaN].map((time) => new Date(time).toLocaleString().replace("\u202f", " ")),
  bigLocale: () => 1000n.toLocaleString("de"),
  urls: () =>
    URLS.map((text) => [
      URL.canParse(text),
      attempt(() => {
        const url = new URL(text, "https://example.com/a/b");
        return PARTS.map((part) => url[part]);
      }),
    ]),
  setters: () =>
    PARTS.map((part) =>
      ["ws", "ü.example", "8080", ""].map((value) =>
        attempt(() => Object.assign(new URL("http://example.com:81/a?b#c"), { [part]: value })),
      ),
    ),
  zodUrl: () => [z.ipv6().safeParse("::1").success, ...URLS.map((text) => z.url().safeParse(text).success)],
  parameters: () =>
    ["?a=1&&b=%zz+%ff&=&c", { a: "~ *é&" }, new Map([[1, 2]]), [["a"]], undefined].map((one) =>
      attempt(() => [String(new URLSearchParams(one)), ...new URLSearchParams(one)]),
    ),
  linked: () => {
    const url = new URL("http://example.com/?b=1&a=2&b=3#x");
    const all = url.searchParams;
    all.set("b", "x y");
    all.append("a", 0);
    all.sort();
    all.delete("a");
    const before = url.href;
    url.search = "c=1&c=2";
    return [before, all.getAll("c"), all.get("b"), all.has("c"), [...all.keys()], String(url)];
  },
  clone: () => {
    const value = {
      map: new Map([[1, new Set([new Date(5)])]]),
      view: bytes(1, 2, 3).subarray(1),
      error: new RangeError("a", { cause: [1] }),
      pattern: /a/g,
      boxed: Object(1),
      plain: JSON.parse('{"__proto__":[1]}'),
    };
    value.self = value;
    const { self, ...copy } = structuredClone(value);
    return [
      copy,
      self !== value,
      self.self === self,
      [...copy.map.get(1)],
      copy.view.byteOffset,
      `${copy.error} ${copy.error.cause} ${copy.pattern}`,
    ];
  },
  uncloneable: () =>
    [attempt, Symbol(), new WeakMap(), Promise.resolve()].map((one) => attempt(() => structuredClone([one]))),
  transfer: () => {
    const { buffer } = bytes(1);
    return [structuredClone(buffer, { transfer: [buffer] }).byteLength, buffer.byteLength];
  },
  random: () =>
    [new Uint8Array(65536), new Uint8Array(65537), new Float32Array(1)].map((one) =>
      attempt(() => crypto.getRandomValues(one).length),
    ),
  console: () => {
    for (const name of "trace dir dirxml table count countReset group groupCollapsed groupEnd time timeLog timeEnd clear".split(
      " ",
    ))
      console[name]("a");
    console.assert(false, "%s has %d%%", "ada", 5, "left");
  },
  now: () => performance.now(),
  subtle: () => typeof crypto.subtle.digest,
  compile: () => new Function("return 1")(),
};

/** The exceptions, each with a part of the plugin's result or error. */
export const exceptions = {
  perf: "undefined",
  spread70: "only 65535 allowed",
  now: "use `Date.now()`",
  numeric: "a plugin has no locales",
  bigLocale: "a plugin has no locales",
  japanese: "with a package",
  compile: "a plugin compiles no code",
};
