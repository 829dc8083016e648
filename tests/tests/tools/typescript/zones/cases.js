// Expressions with time zones. Their dates are past, so that versions of the database agree.

import { TZDate, tzOffset, tzScan } from "@date-fns/tz";
import { CronExpressionParser } from "cron-parser";
import { Cron } from "croner";
import { formatInTimeZone, fromZonedTime } from "date-fns-tz";
import dayjs from "dayjs";
import timezone from "dayjs/plugin/timezone.js";
import utc from "dayjs/plugin/utc.js";
import { DateTime } from "luxon";
import { tzOffset as earlierTzOffset } from "tz-1.2";

dayjs.extend(utc);
dayjs.extend(timezone);

const [SUMMER, WINTER] = [new Date("2021-07-01T12:05:07.089Z"), new Date("2021-01-04T23:30:00Z")];
const BEFORE_GAP = new Date("2021-03-27T00:00Z");
const BERLIN = "Europe/Berlin";
const ZONES = [BERLIN, "America/St_Johns", "Asia/Kathmandu", "Australia/Lord_Howe", "Europe/Dublin", "Etc/GMT+10"];
const DAY = { year: "numeric", month: "numeric", day: "numeric" };
const CLOCK = { hour: "numeric", minute: "numeric", second: "numeric", hourCycle: "h23" };

const formatter = (options, locale = "en-US") => new Intl.DateTimeFormat(locale, { timeZone: BERLIN, ...options });
const wall = (timeZone, ...times) => times.map(Date.parse).map(formatter({ ...DAY, ...CLOCK, timeZone }).format);
const inZones = (run) => ZONES.flatMap((zone) => [run(zone, SUMMER), run(zone, WINTER)]);
const luxon = (text) => DateTime.fromISO(text, { zone: BERLIN });
const cron = (text, currentDate, tz) => CronExpressionParser.parse(text, { currentDate, tz, hashSeed: "a" });

function thrown(run) {
  try {
    return run();
  } catch (error) {
    return error.name;
  }
}

export const asInNode = {
  offsets: () => inZones(tzOffset),
  earlierOffsets: () => inZones(earlierTzOffset),
  hours: () => inZones((zone, date) => new TZDate(date, zone).getHours()),
  scan: () => tzScan(BERLIN, { start: WINTER, end: SUMMER }),
  dateFnsTz: () => inZones((zone, date) => formatInTimeZone(date, zone, "yyyy-MM-dd HH:mm XXX zzz")),
  fromZoned: () => fromZonedTime("2021-10-31 02:30", BERLIN),
  luxon: () => inZones((zone, date) => DateTime.fromJSDate(date, { zone }).startOf("day").toISO()),
  luxonGap: () => [luxon("2021-03-28T02:30"), luxon("2021-03-27T09:00").plus({ days: 1 })],
  luxonText: () => [luxon("2021-03-28").toFormat("ccc LLLL d, h a ZZZZ"), luxon("2021-03-28").toFormat("fff")],
  luxonUnknown: () => DateTime.fromJSDate(SUMMER, { zone: "Mars/Olympus" }).invalidReason,
  cronParser: () => cron("30 2 * * *", BEFORE_GAP, BERLIN).take(3),
  cronMonthly: () => cron("0 9 1 * *", WINTER, BERLIN).next(),
  cronUtc: () => cron("0 9 * * 1", SUMMER).next(),
  croner: () => new Cron("30 2 * * *", { timezone: BERLIN }).nextRuns(3, BEFORE_GAP),
  cronerYearly: () => new Cron("0 9 31 12 *", { timezone: BERLIN }).nextRun(WINTER),
  dayjs: () => inZones((zone, date) => dayjs(date).tz(zone).format()),
  transition: () => wall(BERLIN, "2019-03-31T00:59:59.999Z", "2019-03-31T01:00Z", "2019-10-27T01:00Z"),
  before1970: () => wall("America/New_York", "1969-04-27T06:59:59.999Z", "1969-04-27T07:00Z", "1800-01-01"),
  beforeSummerTime: () => wall("Europe/Zurich", "1980-04-18", "1981-04-18"),
  afterSummerTime: () => wall("Asia/Amman", "2021-12-01", "2022-12-01"),
  skippedDay: () => wall("pacific/APIA", "2011-12-30T09:59Z", "2011-12-30T10:00Z"),
  extremes: () => [-8.64e15, -62167219200000, 8.64e15].map(formatter({ era: "short", ...DAY, ...CLOCK }).format),
  names: () =>
    ["Pacific/Honolulu", "US/Eastern", "America/Havana", "Canada/Yukon", "America/Adak", "Etc/UTC"].map((timeZone) =>
      formatter({ timeZone, timeZoneName: "short" }).formatToParts(WINTER),
    ),
  styles: () =>
    ["full", "long", "medium", "short"].map((dateStyle) => formatter({ dateStyle, timeStyle: "long" }).format(WINTER)),
  resolved: () => [Intl.DateTimeFormat(), formatter(CLOCK)].map((one) => one.resolvedOptions()),
  methods: () =>
    ["toLocaleString", "toLocaleDateString", "toLocaleTimeString"].flatMap((name) =>
      [{}, { weekday: "long" }, { hour: "2-digit" }].map((more) =>
        WINTER[name]("en-US", { timeZone: BERLIN, ...more }),
      ),
    ),
  midnight: () => formatter({ ...CLOCK, hour12: false }).format(WINTER),
  fixedOffset: () => wall("-0330", "2021-01-01"),
  mistakes: () =>
    [{ timeZone: "" }, { timeZone: "\ud800" }, { timeZone: "Factory" }, { day: "long" }, { ...DAY, dateStyle: "long" }]
      .map((options) => thrown(() => formatter(options)))
      .concat(thrown(() => formatter().format(NaN))),
};

/** Each with a part of the plugin's result or error. */
export const others = {
  locale: [() => formatter({}, ["de", "en-US"]), "does not support the locale de"],
  british: [() => formatter({}, "en-GB"), "does not support the locale en-GB"],
  extension: [() => SUMMER.toLocaleString("en-US-u-ca-hebrew"), "does not support the locale"],
  calendar: [() => formatter({ calendar: "hebrew" }), "does not support calendar"],
  longName: [() => formatter({ timeZoneName: "long" }), "does not support timeZoneName"],
  fields: [() => formatter({ year: "numeric", day: "numeric" }), "does not support the combination"],
  range: [() => formatter().formatRange(WINTER, SUMMER), "does not support formatRange"],
  numbers: [() => new Intl.NumberFormat(), "a plugin has no locales"],
  localWeek: [() => luxon("2021-03-28").localWeekday, "a plugin has no locales"],
  relative: [() => luxon("2021-03-28").toRelative({ locale: "de" }), "does not support the locale de"],
};

export function outcome(name) {
  if (name in others) return JSON.stringify(others[name][0]());
  // Any other name is a zone's.
  const result = name in asInNode ? asInNode[name]() : wall(name, "2021-01-15", "2021-07-15");
  return JSON.stringify(result).replaceAll("\u202f", " ");
}
