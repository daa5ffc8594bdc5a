// Numbers and times for people.

const UNITS = ["", "k", "M", "G", "T"];

/** Three digits and a unit: `1.24 k`. */
export function short(value: number, step = 1000): string {
  let unit = 0;
  while (value >= step * 0.9995 && unit < UNITS.length - 1) {
    value /= step;
    unit += 1;
  }
  const digits = value >= 100 || unit === 0 ? 0 : value >= 10 ? 1 : 2;
  return `${value.toFixed(digits)}${unit ? ` ${UNITS[unit]}` : ""}`;
}

export function bytes(value: number): string {
  const text = short(value, 1024);
  return /[a-zA-Z]$/.test(text) ? `${text.toUpperCase()}iB` : `${text} B`;
}

/** A latency: `850 µs`, `12.4 ms`, `1.50 s`. */
export function latency(us: number): string {
  if (us === 0) return "–";
  if (us < 1000) return `${Math.round(us)} µs`;
  const [value, unit] = us < 1e6 ? [us / 1e3, "ms"] : [us / 1e6, "s"];
  return `${value.toFixed(value < 10 ? 2 : value < 100 ? 1 : 0)} ${unit}`;
}

export function span(seconds: number): string {
  if (seconds < 60) return `${Math.round(seconds)} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 48 * 3600) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86400)} days`;
}

/** In two units, such as `1 h 12 min`. */
export function duration(seconds: number): string {
  const whole = Math.max(Math.round(seconds), 1);
  const units: [number, string][] = [[86_400, whole < 2 * 86_400 ? "day" : "days"], [3600, "h"], [60, "min"], [1, "s"]];
  const first = units.findIndex(([length]) => whole >= length);

  const parts = units.slice(first, first + 2).map(([length, name], index) => `${Math.floor((index ? whole % units[first]![0] : whole) / length)} ${name}`);
  return parts.filter((part) => !part.startsWith("0")).join(" ");
}

export function clock(time: string | number): string {
  return new Date(time).toLocaleTimeString(undefined, { hour12: false });
}

/** The time, and the day unless it is today. */
export function moment(time: string): string {
  const day = new Date(time).toLocaleDateString();
  return day === new Date().toLocaleDateString() ? clock(time) : `${day} ${clock(time)}`;
}

/** The day and the time, and the year unless it is this one. */
export function dated(time: string): string {
  const date = new Date(time);
  const year = date.getFullYear() === new Date().getFullYear() ? undefined : "numeric";
  return date.toLocaleString(undefined, { year, month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", hourCycle: "h23" });
}

export function count(number: number, one: string, many = `${one}s`): string {
  return `${number.toLocaleString("en")} ${number === 1 ? one : many}`;
}

/** At most 100 %: a request may begin in one second and fail in the next. */
export function percent(part: number, whole: number): string {
  if (whole === 0 || part === 0) return "0 %";
  const share = Math.min(part / whole, 1) * 100;
  return share < 0.1 ? "< 0.1 %" : `${share.toFixed(share < 10 ? 1 : 0)} %`;
}

/** One character beyond ASCII, percent-encoded as UTF-8. */
const ENCODED_CHARACTER = /%[cd][\da-f]%[89ab][\da-f]|%e[\da-f](%[89ab][\da-f]){2}|%f[0-4](%[89ab][\da-f]){3}/gi;

/** A path with its letters decoded. Escapes of ASCII and of invisible characters stay, since they could disguise it. */
export function pathText(path: string): string {
  return path.replace(ENCODED_CHARACTER, (escapes) => {
    try {
      const character = decodeURIComponent(escapes);
      return /[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]/u.test(character) ? escapes : character;
    } catch {
      return escapes;
    }
  });
}
