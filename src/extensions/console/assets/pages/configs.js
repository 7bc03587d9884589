// The configs of a topic and of a broker.

/** @import { Child, Config, Maybe, Page, View } from '../types' */
import { editConfig } from '../actions/topics.js'
import { caller } from '../caller.js'
import { actionButton } from '../dialog.js'
import { h, update } from '../dom.js'
import { choice } from '../form.js'
import { exactBytes, exactDuration, printable, sentence } from '../format.js'
import { card, checkbox, empty, muted, searchBox, table, tag } from '../widgets.js'
import { topicFrame } from './topics.js'

/** @typedef {Config & Record<'origin' | 'in_force' | 'note' | 'meaning', Maybe<string>>} Explained */

const PAUSE_MS = 10000
/** The milliseconds in the unit that ends a config's name. @type {Record<string, number>} */
const TIME_SCALES = { ms: 1, seconds: 1000, minutes: 60000, hours: 3600000 }

/**
 * The value in force as a time or size in readable units, or what it stands for.
 * @param {Explained} config
 */
function inUnits({ name, value, in_force: inForce, meaning }) {
  if (meaning) return meaning
  const [, digits, unit = name.slice(name.lastIndexOf('.') + 1)] = /^(\d+)(?: (ms))?$/.exec(inForce ?? value ?? '') ?? []
  const number = Number(digits) * (TIME_SCALES[unit] ?? 1)
  if (number > Number.MAX_SAFE_INTEGER) return 'unlimited'
  if (!(number >= 1000)) return null
  return unit in TIME_SCALES ? exactDuration(number) : unit === 'bytes' ? exactBytes(number) : null
}

/** @param {Explained} config */
function valueCell(config) {
  const value = config.in_force ?? config.value
  const isOverridden = config.in_force !== null && config.value !== null && config.source !== 'default'
  return [
    value ? h('span', { class: 'mono' }, printable(value)) : muted(value === '' ? 'empty' : config.source === 'default' ? 'not set' : 'hidden'),
    h('small', {}, inUnits(config)),
    config.note && h('small', {}, isOverridden && [tag(`not ${printable(config.value ?? '')}`, 'warn'), ' '], `${sentence(printable(config.note))}.`),
  ]
}

/** @param {Explained} config */
const sourceCell = ({ source, origin }) => [
  tag(source, source === 'default' ? 'plain' : 'info'),
  origin !== null && origin !== source && h('small', {}, printable(origin.replace(/^default \((.*)\)$/, '$1'))),
]

/** @param {Explained} config */
const hasDefault = (config) => config.source === 'default' && config.note === null

/**
 * Those that differ from their default come first.
 * @param {View} view
 * @param {Explained[]} configs
 * @param {(config: Config) => Child} [edit]
 */
function configTable(view, configs, edit) {
  const search = (view.query.get('search') ?? '').trim().toLowerCase()
  const shown = configs.filter((one) => one.name.includes(search) && !(view.query.has('changed') && one.source === 'default'))
  shown.sort((a, b) => Number(hasDefault(a)) - Number(hasDefault(b)))
  if (shown.length === 0) return empty(search ? 'Nothing matches the search' : 'Every config has its default')
  return table(shown, [
    { title: 'Config', class: 'wrap', cell: (one) => [h('strong', { class: 'mono' }, one.name), h('small', {}, one.documentation)] },
    { title: 'Value', class: 'value', cell: valueCell },
    { title: 'Source', class: 'value', cell: sourceCell },
    ...(edit ? [{ title: '', class: 'buttons', cell: edit }] : []),
  ])
}

/** @param {View} view */
const filters = (view) => [searchBox(view, 'Search configs'), checkbox(view, 'changed', 'Only those that are set')]

/**
 * @param {View} view
 * @param {string} topic
 * @returns {Page}
 */
export function topicConfigsPage(view, topic) {
  const { heading, tabs, missing } = topicFrame(view, topic, 'Configs')
  const list = h('div')
  return {
    ...heading,
    command: () => [['topic', 'describe'], [topic], ['--all']],
    body: [tabs, card(null, filters(view), list)],
    pause: () => PAUSE_MS,
    async load() {
      /** @type {{ configs: Explained[] }} */
      const { configs } = await view.get(`topics/${topic}/configs`)
      update(list, configTable(view, configs, (one) => !one.read_only && actionButton(view, 'Edit', missing('AlterConfigs'), () => editConfig(topic, one))))
    },
  }
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function brokerConfigsPage(view) {
  const [nodes, list] = [h('span'), h('div')]
  const node = () => view.query.get('node') ?? String(caller.info?.node)
  return {
    title: 'Broker configs',
    command: () => [['cluster', 'config', 'get'], [], [...(view.query.has('changed') ? [] : ['--all']), '--node', node()]],
    body: card(null, [nodes, filters(view)], list),
    pause: () => PAUSE_MS,
    async load() {
      if (!nodes.hasChildNodes()) {
        const select = nodes.appendChild(choice(caller.info?.nodes.map((id) => [String(id), `Node ${id}`]) ?? [], node()))
        select.ariaLabel = 'Node'
        select.onchange = () => {
          update(list)
          view.set({ node: select.value })
        }
      }
      /** @type {{ configs: Explained[] }} */
      const { configs } = await view.get(`nodes/${encodeURIComponent(node())}/configs`)
      update(list, configTable(view, configs))
    },
  }
}
