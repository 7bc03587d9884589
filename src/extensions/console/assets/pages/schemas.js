// Subjects, their versions, and the differences between those.

/** @import { Child, DiffLine, Maybe, Page, Subject, SubjectDetail, Subjects, View } from '../types' */
import { option } from '../caller.js'
import { h, update } from '../dom.js'
import { UNKNOWN, count, counted, formatName, printableLines, sentence } from '../format.js'
import { card, checkbox, copyButton, empty, muted, name, pagedTable, passed, searchBox, stat, subjectLink, table, tag } from '../widgets.js'

/** Unchanged lines that stay around each change. */
const CONTEXT_LINES = 8
const LINES_MAX = 5000
const PAUSE_MS = 10000

/** @type {Record<string, string>} */
const MODES = { READWRITE: 'Writable', READONLY: 'Read-only', IMPORT: 'Importing' }

/**
 * @param {View} view
 * @returns {Page}
 */
export function subjectsPage(view) {
  const [list, address] = [h('div'), h('span', { class: 'address' })]
  return {
    title: 'Schemas',
    command: () => [['schema', 'list', ...(view.query.has('deleted') ? ['--deleted'] : [])]],
    body: card(null, [searchBox(view, 'Search subjects'), checkbox(view, 'deleted', 'Deleted subjects'), address], list),
    pause: () => PAUSE_MS,
    async load() {
      /** @type {Subjects} */
      const { subjects, enabled, url } = await view.get('subjects', passed(view, 'search', 'deleted', 'skip'))
      update(address, url && h('span', { class: 'inline' }, muted('Registry'), h('code', {}, name(url)), copyButton(url, 'Copy the URL')))
      const none = enabled
        ? empty('No subjects to show', ['Register a schema with ', h('code', {}, 'purlin schema register SUBJECT FILE')])
        : empty('The schema registry is off', ['Start the nodes with ', h('code', {}, '--schema-registry HOST:PORT')])
      /** @param {Subject} one */
      const title = (one) => h('span', { class: 'inline' }, subjectLink(one.name), one.deleted && tag('deleted'))
      update(list, pagedTable(view, subjects, [
        { title: 'Subject', cell: title },
        { title: 'Format', cell: (one) => (one.format ? formatName(one.format) : UNKNOWN) },
        { title: 'Version', class: 'number', cell: (one) => one.version ?? UNKNOWN },
        { title: 'Id', class: 'number', cell: (one) => one.id ?? UNKNOWN },
      ], none))
    },
  }
}

/**
 * Numbered lines. In a comparison, long runs without a change are folded.
 * @param {DiffLine[]} lines
 * @param {boolean} isDiff
 */
function listing(lines, isDiff) {
  const isChange = (/** @type {DiffLine} */ line) => line.change !== 'same'
  /** @type {Child[]} */
  const rows = []
  let [old, fresh, folded] = [0, 0, 0]
  const unfold = () => {
    if (folded > 0) rows.push(h('div', { class: 'fold' }, counted(folded, 'unchanged line')))
    folded = 0
  }
  for (const [index, { change, text }] of lines.entries()) {
    if (rows.length >= LINES_MAX) {
      rows.push(h('div', { class: 'fold' }, `${counted(lines.length - index, 'more line')}; the command above prints all`))
      break
    }
    const numbers = [change !== 'added' && ++old, change !== 'removed' && ++fresh]
    if (isDiff && !lines.slice(Math.max(0, index - CONTEXT_LINES), index + CONTEXT_LINES + 1).some(isChange)) {
      folded += 1
      continue
    }
    unfold()
    const tagName = change === 'added' ? 'ins' : change === 'removed' ? 'del' : 'span'
    rows.push(h('div', { class: change }, numbers.slice(isDiff ? 0 : 1).map((number) => h('i', { 'aria-hidden': 'true' }, number)),
      h(tagName, {}, printableLines(text))))
  }
  unfold()
  return h('div', { class: `listing${isDiff ? ' diff' : ''}` }, rows)
}

/**
 * @param {SubjectDetail} subject
 * @param {Maybe<string>} compared
 */
function text({ schema, diff }, compared) {
  if (diff === null) return listing(schema.text.trimEnd().split('\n').map((line) => ({ change: 'same', text: line })), false)
  return diff.every((line) => line.change === 'same') ? empty(`Versions ${compared} and ${schema.version} are the same`) : listing(diff, true)
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function subjectPage(view) {
  const subject = view.query.get('name') ?? ''
  const [stats, facts, body, references] = [h('div', { class: 'stats' }), h('span', { class: 'inline push' }), h('div'), h('div')]
  const [version, compare] = [h('select', { 'aria-label': 'Version' }), h('select', { 'aria-label': 'Compare with' })]
  version.onchange = () => view.set({ version: version.value, compare: compare.value === version.value ? null : compare.value })
  compare.onchange = () => view.set({ version: version.value, compare: compare.value })
  return {
    title: subject,
    parent: { title: 'Schemas', href: '#/schemas' },
    command() {
      const [chosen, compared] = [view.query.get('version'), view.query.get('compare')]
      return compared ? [['schema', 'diff'], [subject, compared, chosen ?? 'latest']] : [['schema', 'show'], [subject], option('--version', chosen)]
    },
    body: [stats, card(null, [version, compare, facts], body), references],
    pause: () => PAUSE_MS,
    async load() {
      /** @type {SubjectDetail} */
      const found = await view.get('subject', passed(view, 'name', 'version', 'compare'))
      const { schema, versions, latest, compatibility, mode, diff } = found
      const [direction, transitive] = compatibility?.toLowerCase().split('_') ?? []
      update(stats,
        stat('Format', formatName(schema.format), `id ${schema.id}`),
        stat('Versions', count(found.version_count), `the latest is ${latest}`),
        stat('Compatibility', direction ? sentence(direction) : UNKNOWN,
          direction && (direction === 'none' ? 'any change is accepted' : transitive ? 'with all versions' : 'with the latest version')),
        stat('Mode', mode ? MODES[mode] ?? mode : UNKNOWN, mode))
      /** @type {(label: string, one: SubjectDetail['versions'][0]) => Child} */
      const entry = (label, one) => h('option', { value: one.version }, `${label} ${one.version}${one.deleted ? ' (deleted)' : ''}`)
      const others = versions.filter((one) => one.version !== schema.version)
      update(version, versions.map((one) => entry('Version', one)))
      update(compare, h('option', { value: '' }, 'No comparison'), others.map((one) => entry('Changes from', one)))
      version.value = String(schema.version)
      compare.value = view.query.get('compare') ?? ''
      compare.hidden = others.length === 0
      const changed = (/** @type {string} */ change) => count(diff?.filter((line) => line.change === change).length ?? 0)
      update(facts, diff && [tag(`+${changed('added')}`, 'good'), tag(`−${changed('removed')}`, 'bad')], copyButton(schema.text, 'Copy the schema'))
      update(body, text(found, view.query.get('compare')))
      update(references, schema.references.length > 0 && card('References', null, table(schema.references, [
        { title: 'Name', cell: (one) => h('span', { class: 'mono' }, name(one.name)) },
        { title: 'Subject', cell: (one) => subjectLink(one.subject, one.version) },
        { title: 'Version', class: 'number', cell: (one) => one.version },
      ])))
    },
  }
}
