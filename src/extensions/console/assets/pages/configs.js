// The configs of a topic and of a broker.

/** @import { Child, Config, Page, View } from '../types' */
import { editConfig } from '../actions/topics.js'
import { caller } from '../caller.js'
import { actionButton } from '../dialog.js'
import { h, update } from '../dom.js'
import { choice } from '../form.js'
import { UNKNOWN, bytes, duration, printable } from '../format.js'
import { card, checkbox, empty, searchBox, table, tag } from '../widgets.js'
import { topicFrame } from './topics.js'

const PAUSE_MS = 10000

/**
 * A time or size in readable units.
 * @param {Config} config
 */
function inUnits({ name, value }) {
  const number = Number(value)
  const isLimit = /\.(ms|bytes|messages)$/.test(name)
  if (isLimit && (number === -1 || number > Number.MAX_SAFE_INTEGER)) return 'unlimited'
  if (!(number >= 1000)) return null
  return name.endsWith('.ms') ? duration(number) : name.endsWith('.bytes') ? bytes(number) : null
}

/**
 * Those that differ from their default come first.
 * @param {View} view
 * @param {Config[]} configs
 * @param {(config: Config) => Child} [edit]
 */
function configTable(view, configs, edit) {
  const search = (view.query.get('search') ?? '').trim().toLowerCase()
  const shown = configs.filter((one) => one.name.includes(search) && !(view.query.has('changed') && one.source === 'default'))
  shown.sort((a, b) => Number(a.source === 'default') - Number(b.source === 'default'))
  if (shown.length === 0) return empty(search ? 'Nothing matches the search' : 'Every config has its default')
  return table(shown, [
    { title: 'Config', class: 'wrap', cell: (one) => [h('strong', { class: 'mono' }, one.name), h('small', { class: 'minor' }, one.documentation)] },
    { title: 'Value', class: 'value', cell: (one) => [h('span', { class: 'mono' }, printable(one.value || UNKNOWN)), h('small', {}, inUnits(one))] },
    { title: 'Source', class: 'minor', cell: (one) => tag(one.source, one.source === 'default' ? 'plain' : 'info') },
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
      /** @type {{ configs: Config[] }} */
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
      /** @type {{ configs: Config[] }} */
      const { configs } = await view.get(`nodes/${encodeURIComponent(node())}/configs`)
      update(list, configTable(view, configs))
    },
  }
}
