// Tells the readers of a topic which open transactions hide records from them.

/** @import { HeldBack } from './types' */
import { h } from './dom.js'
import { count, counted, withQuery } from './format.js'
import { name, notice } from './widgets.js'

const PARTITIONS_LISTED_MAX = 5

/** @param {HeldBack} held */
function holder({ transactional_id: id, producer_id: producer }) {
  if (id !== null) return ['the transaction ', name(id, withQuery('#/transaction', { id }))]
  return h('a', { href: '#/transactions' }, producer === null ? 'a transaction whose id is unknown' : `a transaction of producer ${producer}`)
}

/**
 * @param {HeldBack[]} heldBack
 * @param {string} consequence what became of those offsets
 */
export function heldBackNotice(heldBack, consequence) {
  if (heldBack.length === 0) return null
  const offsets = heldBack.reduce((sum, held) => sum + held.to_offset - held.from_offset, 0)
  const places = heldBack.slice(0, PARTITIONS_LISTED_MAX).map((held) =>
    [`Partition ${held.partition} waits at offset ${count(held.from_offset)} for `, holder(held), '. '])
  const more = heldBack.length - places.length
  return notice('warn', h('strong', {}, `An open transaction holds back ${counted(offsets, 'offset')}, ${consequence}. `), places,
    more > 0 && `The same goes for ${counted(more, 'more partition')}. `, 'To read on, include aborted and open transactions.')
}
