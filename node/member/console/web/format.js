// Numbers, sizes and times as text.

const SIZE_UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB', 'EiB'];
const MAX_NAMED = 5;
const whole = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 });
const short = new Intl.NumberFormat('en-US', { maximumSignificantDigits: 3 });

/** @param {number} number */
export function count(number) {
  return whole.format(number);
}

/** A measured number, with fewer decimals the larger it is. @param {number} number */
export function measure(number) {
  return number >= 100 ? whole.format(number) : short.format(Number(number.toFixed(number < 1 ? 2 : 1)));
}

/** As in `3 keys`. @param {number} number @param {string} one @param {string} many */
export function plural(number, one, many = `${one}s`) {
  return `${count(number)} ${number === 1 ? one : many}`;
}

/** @param {number} bytes */
export function size(bytes) {
  const power = Math.min(Math.max(Math.floor(Math.log2(bytes) / 10), 0), SIZE_UNITS.length - 1);
  return `${power === 0 ? count(bytes) : measure(bytes / 1024 ** power)} ${SIZE_UNITS[power]}`;
}

/** Rounds down, so that 100 % means full. @param {number} share */
export function percent(share) {
  return share > 0 && share < 0.01 ? '< 1 %' : `${Math.floor(share * 100 + 1e-9)} %`;
}

/** @param {number} ms */
export function latency(ms) {
  return ms < 1000 ? `${measure(ms)} ms` : `${measure(ms / 1000)} s`;
}

/** The two largest units of a duration. @param {number} ms */
export function duration(ms) {
  const seconds = Math.floor(Math.max(ms, 0) / 1000);
  const amounts = [Math.floor(seconds / 86_400), Math.floor(seconds / 3600) % 24, Math.floor(seconds / 60) % 60, seconds % 60];
  const first = amounts.findIndex((amount) => amount > 0);
  if (first < 0) return ms > 0 ? '< 1 s' : '0 s';
  const parts = amounts.map((amount, index) => amount > 0 && `${count(amount)} ${['d', 'h', 'min', 's'][index]}`);
  return parts
    .slice(first, amounts[0] >= 10 ? 1 : first + 2)
    .filter(Boolean)
    .join(' ');
}

/** The local zone at a time, such as `UTC+5:30`. @param {number} ms */
export function zone(ms) {
  const offset = -Math.round(new Date(ms).getTimezoneOffset());
  const [hours, minutes] = [Math.floor(Math.abs(offset) / 60), Math.abs(offset) % 60];
  return offset ? `UTC${offset > 0 ? '+' : '-'}${hours}${minutes ? `:${String(minutes).padStart(2, '0')}` : ''}` : 'UTC';
}

/** The local time of day, for a place beside another time that names the zone. @param {number} ms */
export function bareClock(ms) {
  return new Date(ms).toTimeString().slice(0, 8);
}

/** The local time of day, with its zone. @param {number} ms */
export function clock(ms) {
  return `${bareClock(ms)} ${zone(ms)}`;
}

/** The local date. @param {number} ms */
export function day(ms) {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return Number.isNaN(local.getTime()) ? 'an invalid date' : local.toISOString().slice(0, 10);
}

/** The local date and time, with its zone. @param {number} ms */
export function date(ms) {
  return `${day(ms)} ${clock(ms)}`;
}

/** The time of day, with the date unless that is today. @param {number} ms */
export function moment(ms) {
  return day(ms) === day(Date.now()) ? clock(ms) : date(ms);
}

/** As in `14:00:00 to 14:05:00 UTC`. @param {number} startMs @param {number} endMs */
export function interval(startMs, endMs) {
  if (day(startMs) !== day(endMs) || zone(startMs) !== zone(endMs)) return `${date(startMs)} to ${date(endMs)}`;
  return `${moment(startMs).replace(/ UTC.*/, '')} to ${clock(endMs)}`;
}

/** Names the first items of a list, as in `a, b and c`. @param {string[]} items */
export function some(items) {
  const named = items.length > MAX_NAMED ? [...items.slice(0, MAX_NAMED - 1), `${count(items.length - MAX_NAMED + 1)} others`] : items;
  return named.length > 1 ? `${named.slice(0, -1).join(', ')} and ${named.at(-1)}` : named.join('');
}
