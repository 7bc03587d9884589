// Deletes a group, and redrives its dead letters.

/** @import { Action, Redriven } from '../types' */
import { act } from '../api.js'
import { risk } from '../caller.js'
import { toast } from '../dialog.js'
import { h } from '../dom.js'
import { tick } from '../form.js'
import { counted, printable } from '../format.js'
import { name, notice } from '../widgets.js'

/**
 * @param {string} group
 * @param {string} list the page to show afterwards
 * @returns {Action}
 */
export const deleteGroup = (group, list) => ({
  title: ['Delete group ', name(group), '?'],
  label: 'Delete',
  isDestructive: true,
  fields: h('p', {}, risk('delete-group'), ' The group must have no members.'),
  command: () => [['group', 'delete'], [group]],
  async run() {
    await act('delete-group', { group })
    toast('Deleted group ', name(group), '.')
    location.hash = list
  },
})

/**
 * Where each request ran out of time. Its repetition goes on from there, past the letters that were skipped.
 * @type {Map<string, Redriven['rest']>}
 */
const rests = new Map()

/**
 * @param {string} group
 * @returns {Action}
 */
export function redrive(group) {
  const [force, discard] = [tick('Also send uncommitted and superseded records'), tick('Give up the letters that are skipped')]
  return {
    title: ['Redrive the dead letters of ', name(group)],
    label: 'Redrive',
    fields: [h('p', {}, risk('redrive')), force.element, discard.element],
    command: () => [['group', 'redrive'], [group], [...(force.input.checked ? ['--force'] : []), ...(discard.input.checked ? ['--discard-skipped'] : [])]],
    async run() {
      const request = { group, force: force.input.checked, discard_skipped: discard.input.checked }
      const key = JSON.stringify(request)
      /** @type {Redriven} */
      const result = await act('redrive', { ...request, ...rests.get(key) })
      rests.set(key, result.rest)
      /** @param {keyof Redriven['partitions'][0]} kind */
      const total = (kind) => result.partitions.reduce((sum, row) => sum + row[kind], 0)
      /** @type {[number, string][]} */
      const skipped = [
        [total('missing'), 'whose record is gone'],
        [total('uncommitted'), 'whose transaction is not known to have committed'],
        [total('superseded'), 'whose key may have been deleted or written since'],
        [total('refused'), `that the topic refuses: ${printable(result.refusal ?? '')}`],
        [result.foreign, 'of topics that the group does not consume'],
      ]
      const notes = skipped.filter(([count]) => count > 0).map(([count, why]) => `Skipped ${counted(count, 'letter')} ${why}.`)
      if (result.has_more) notes.push('More letters are left. Redrive again to go on, or use the command, which has no time limit.')
      const sent = `Sent ${counted(total('sent'), 'record')} back.`
      if (notes.length > 0) return [h('p', {}, sent), notes.map((note) => notice('warn', note))]
      toast(sent)
      return undefined
    },
  }
}
