// Cursors, and how the live tail joins new records to those on the screen.

/** @import { Records } from './types' */

/** The most records that the tail keeps, and asks for at once. */
export const TAIL_RECORDS_MAX = 200

/**
 * The offset of each partition in a cursor such as `0:17,1:5`.
 * @param {string} cursor
 * @returns {Map<number, number>}
 */
export const offsetsOf = (cursor) => new Map(cursor.split(',').filter(Boolean).map((entry) => {
  const [partition, offset] = entry.split(':').map(Number)
  return [partition, offset]
}))

/** @param {Iterable<[number, number]>} offsets */
export const cursorOf = (offsets) => [...offsets].sort(([a], [b]) => a - b).map((entry) => entry.join(':')).join()

/**
 * Joins the page on the screen and the one that follows it. Like any page, the result has every record between its
 * two cursors, so that Older reaches all the others. Where offsets were skipped, the records before them go.
 * @param {Records} shown
 * @param {Records} next
 * @returns {Records}
 */
export function joined(shown, next) {
  const ends = offsetsOf(shown.after)
  const starts = offsetsOf(next.before)
  const kept = shown.records.filter(({ partition }) => starts.get(partition) === ends.get(partition))
  const records = [...kept, ...next.records].slice(-TAIL_RECORDS_MAX)
  const firsts = offsetsOf(next.after)
  for (const { partition, offset } of [...records].reverse()) firsts.set(partition, offset)
  const hasOlder = next.partitions.some(({ partition, start_offset: start }) => (firsts.get(partition) ?? start) > start)
  return { ...next, records, before: cursorOf(firsts), has_older: hasOlder, skipped: shown.skipped + next.skipped }
}
