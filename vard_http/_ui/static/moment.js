// Reads a point in time in the forms that the page prints, and in those that vardctl takes.

// A revision may have the separators with which the page prints it.
const REVISION = /^(\d{1,15}|\d{1,3}(,\d{3}){1,4})$/;
const AGE = /^-?((?:\d+(?:\.\d+)? ?(?:ms|[smhd]) ?)+)(?: ago)?$/;
const UNITS_MS = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const TIME = new RegExp(
  String.raw`^(?<day>\d{4}-\d\d-\d\d)?(?:(?:^|[T_]| +)(?<hour>\d?\d)(?<rest>:\d\d(?::\d\d(?<fraction>[.,]\d+)?)?))?` +
    String.raw` *(?:(?<utc>Z|UTC|GMT)|(?<hours>[+-]\d\d):?(?<minutes>\d\d)?(?: [A-Z]{3,5})?)?$`,
);

const invalid = () =>
  new Error("Enter a time such as 2026-12-24 18:00 or 18:00, an age such as 10m, or an index or revision.");

const millisecondsOf = (age) =>
  [...age.matchAll(/([\d.]+) ?(ms|[smhd])/g)].reduce((sum, [, n, unit]) => sum + n * UNITS_MS[unit], 0);

// Returns today's date in a zone such as "+02:00", or for an empty one in the browser's.
function today(zone) {
  if (!zone) return new Date().toLocaleDateString("sv-SE");
  const aheadMs = -Date.parse(`1970-01-01T00:00${zone}`);
  return new Date(Date.now() + aheadMs).toJSON()?.slice(0, 10);
}

function parseTime(text) {
  const { day, hour, rest = ":00", fraction, utc, hours, minutes = "00" } = TIME.exec(text)?.groups ?? {};
  if (!day && !hour) throw invalid();
  const zone = utc ? "Z" : hours ? `${hours}:${minutes}` : "";
  const time = `${(hour ?? "").padStart(2, "0")}${rest.replace(",", ".")}`;
  const at = Date.parse(`${day ?? today(zone)}T${time}${zone}`);
  // February 30 would become a day in March.
  if (!(at > 0) || (day && new Date(day).getUTCDate() !== Number(day.slice(-2)))) throw invalid();
  if (at > Date.now())
    throw new Error(day ? "That time is in the future." : "That time is still to come today: give the date too.");
  return { at, rough: !fraction };
}

// Returns the fields of a history query for a revision, a time or an age. Throws for any other
// text, of which `Date.parse` would make some date.
export function parseMoment(text) {
  if (REVISION.test(text)) return { then: Number(text.replaceAll(",", "")) };
  const now = Date.now();
  const [, age] = AGE.exec(text) ?? [];
  if (!age) return { ...parseTime(text.toUpperCase()), now };
  const at = Math.round(now - millisecondsOf(age));
  if (!(at > 0)) throw invalid();
  return { at, now, rough: true };
}
