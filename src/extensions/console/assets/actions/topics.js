// Produces a record, and creates, configures and deletes a topic.

/** @import { Action, Assessment, Config, Subjects } from '../types' */
import { ApiError, act, get } from '../api.js'
import { decodeFlag, option, risk } from '../caller.js'
import { toast } from '../dialog.js'
import { h, update } from '../dom.js'
import { NUMBER_FORMATS } from '../field.js'
import { choice, labelled, numberOf, pairsOf, side, textArea, textInput, tick } from '../form.js'
import { count, counted, printable, sentence, withQuery } from '../format.js'
import { connected } from '../prose.js'
import { commandLine, name, notice } from '../widgets.js'

/**
 * What a change destroys, and how to undo it.
 * @param {Assessment} assessment
 */
const consequences = ({ effects, undo }) => [
  ...[...effects, ...(undo ? [undo.text] : [])].map((text) => h('p', {}, printable(text))),
  undo?.command && commandLine(connected(undo.command)),
]

/**
 * The choice of how a key or value is written. It starts at the topic's subject, if that exists.
 * @param {string} topic
 * @param {'key' | 'value'} part
 * @param {string[][]} others formats of this part alone
 */
function encoding(topic, part, others) {
  const [usual, hasSchemas, flag] = [`${topic}-${part}`, decodeFlag().length > 0, part === 'key' ? '--key-' : '--']
  const format = choice([['text', 'Text'], ...(hasSchemas ? [['schema', 'With a schema']] : []), ['base64', 'Base64'], ...NUMBER_FORMATS, ...others])
  const [subject, message] = [textInput({ value: usual }), textInput({ placeholder: 'The first' })]
  const version = textInput({ type: 'number', min: 1, placeholder: 'Latest' })
  const details = side(labelled(`Subject of the ${part}`, subject), labelled('Version', version), labelled('Protobuf message', message))
  let isChosen = false
  format.oninput = () => (isChosen = true)
  // Until this responds, the node looks for the subject.
  if (hasSchemas) get('subjects', { search: usual }).then((/** @type {Subjects} */ { subjects }) => {
    if (isChosen || !subjects.items.some((one) => one.name === usual)) return
    format.value = 'schema'
    format.dispatchEvent(new Event('input', { bubbles: true }))
  }, () => {})
  return {
    format,
    details,
    /**
     * The fields that `produce -i jsonl` reads.
     * @param {string} text
     */
    line: (text) => ({
      [part]: format.value === 'base64' ? text.replace(/\s/g, '') : text,
      [`${part}_encoding`]: format.value === 'base64' ? 'base64' : undefined,
      [`${part}_format`]: NUMBER_FORMATS.find(([name]) => name === format.value)?.[0],
    }),
    flags() {
      details.hidden = format.value !== 'schema'
      return details.hidden ? [] : [...option(`${flag}schema`, subject.value || usual), ...option(`${flag}schema-version`, version.value), ...option(`${flag}message`, message.value)]
    },
    /** What the API takes beside those fields. */
    request: () => format.value === 'schema'
      ? { [`${part}_subject`]: subject.value || usual, [`${part}_version`]: numberOf(version), [`${part}_message`]: message.value }
      : isChosen && ['text', 'json'].includes(format.value) ? { [`${part}_encoding`]: 'utf8' } : {},
  }
}

/**
 * @param {string} topic
 * @returns {Action}
 */
export function produce(topic) {
  const [key, value, headers] = [textInput(), textArea({ rows: 6 }), textArea({ placeholder: 'name=value' })]
  const partition = textInput({ type: 'number', min: 0, placeholder: 'By key' })
  const [ofKey, ofValue] = [encoding(topic, 'key', []), encoding(topic, 'value', [['json', 'JSON'], ['null', 'Null (tombstone)']])]
  const { format } = ofValue
  function record() {
    value.disabled = format.value === 'null'
    try {
      if (format.value === 'json') JSON.parse(value.value)
      value.setCustomValidity('')
    } catch {
      value.setCustomValidity('This is not valid JSON.')
    }
    const all = pairsOf(headers).map(([key, value]) => ({ key, value }))
    return {
      partition: numberOf(partition) ?? undefined,
      ...(key.value ? ofKey.line(key.value) : {}),
      ...(value.disabled ? { value: null } : ofValue.line(value.value)),
      headers: all.length > 0 ? all : undefined,
    }
  }
  return {
    title: ['Produce to topic ', name(topic)],
    label: 'Produce',
    fields: [side(labelled('Key', key, 'Leave it empty for no key.'), labelled('Key as', ofKey.format)), ofKey.details, labelled('Value', value),
      side(labelled('Format', format), labelled('Partition', partition)), ofValue.details, labelled('Headers', headers, 'One on each line.')],
    command: () => [['produce'], [topic], ['-i', 'jsonl', ...ofKey.flags(), ...ofValue.flags()], [JSON.stringify(record())]],
    review: async () => value.disabled
      && notice('warn', h('strong', {}, 'Produce a tombstone? '), risk('tombstone')),
    async run() {
      /** @type {{ partition: number, offset: number, warnings?: string[] }} */
      const stored = await act('produce', { topic, ...record(), ...ofKey.request(), ...ofValue.request() })
      const href = withQuery(`#/topics/${topic}/records`, { partition: stored.partition, from: 'offset', at: stored.offset })
      toast(`Produced to partition ${stored.partition} at offset ${count(stored.offset)}. `, h('a', { href }, 'Show the record'))
      return stored.warnings?.map((warning) => notice('warn', `${sentence(printable(warning))}.`))
    },
  }
}

/** @returns {Action} */
export function createTopic() {
  const topic = textInput({ required: true, maxlength: 249 })
  const [partitions, replicas] = [0, 1].map(() => textInput({ type: 'number', min: 1, placeholder: 'Default' }))
  const configs = textArea({ rows: 3, placeholder: 'retention.ms=7d' })
  const pairs = () => pairsOf(configs).map(([key, value]) => [key, value.trim()])
  return {
    title: 'Create a topic',
    label: 'Create',
    fields: [labelled('Name', topic, 'Letters, digits, dots, hyphens and underscores.'),
      side(labelled('Partitions', partitions), labelled('Replication factor', replicas)),
      labelled('Configs', configs, 'One name=value on each line. Times and sizes may have units.')],
    command: () => [['topic', 'create'], [topic.value.trim() || 'NAME'],
      [...option('-p', partitions.value), ...option('-r', replicas.value), ...pairs().flatMap((pair) => option('--config', pair.join('=')))]],
    async run() {
      const created = topic.value.trim()
      await act('create-topic', { topic: created, partitions: numberOf(partitions), replication_factor: numberOf(replicas), configs: Object.fromEntries(pairs()) })
      toast('Created topic ', name(created), '.')
      location.hash = `#/topics/${created}`
    },
  }
}

/**
 * @param {string} topic
 * @param {Config} config
 * @returns {Action}
 */
export function editConfig(topic, config) {
  const value = textInput({ value: config.value })
  const restore = tick('Restore the default')
  restore.input.onchange = () => (value.disabled = restore.input.checked)
  const wanted = () => (restore.input.checked ? null : value.value.trim())
  return {
    title: ['Configure topic ', name(topic)],
    label: 'Save',
    fields: [labelled(config.name, value, config.documentation), config.source === 'topic' && restore.element],
    command: () => [['topic', 'alter'], [topic], wanted() === null ? ['--delete-config', config.name] : ['--config', `${config.name}=${wanted()}`]],
    async review() {
      // An empty parameter counts as absent, and a comma is an empty list too.
      const query = { config: config.name, value: wanted() === '' ? ',' : wanted() }
      /** @type {Assessment} */
      const assessment = await get(`topics/${topic}/risk`, query)
      if (assessment.refusal) throw new ApiError({ code: 'bad_request', message: assessment.refusal, next: '' })
      return assessment.effects.length > 0 && [
        notice('warn', h('strong', {}, `Change ${config.name} from ${printable(config.value || 'nothing')} to ${printable(wanted() ?? 'its default')}?`)),
        consequences(assessment),
      ]
    },
    async run() {
      await act('alter-topic', { topic, configs: { [config.name]: wanted() } })
      toast(`Changed ${config.name}.`)
    },
  }
}

/**
 * @param {string} topic
 * @param {number} present
 * @returns {Action}
 */
export function addPartitions(topic, present) {
  const total = textInput({ type: 'number', min: present + 1, value: present + 1, required: true })
  return {
    title: ['Add partitions to topic ', name(topic)],
    label: 'Add partitions',
    fields: labelled('Partitions in total', total, `The topic has ${counted(present, 'partition')}.`),
    command: () => [['topic', 'alter'], [topic], option('--partitions', total.value)],
    review: async () => notice('warn', h('strong', {}, `Grow from ${count(present)} to ${count(numberOf(total))} partitions? `),
      risk('add-partitions')),
    async run() {
      await act('alter-topic', { topic, partitions: numberOf(total) })
      toast(`The topic now has ${count(numberOf(total))} partitions.`)
    },
  }
}

/**
 * @param {string} topic
 * @returns {Action}
 */
export function deleteTopic(topic) {
  const typed = textInput({ required: true })
  typed.oninput = () => typed.setCustomValidity(typed.value === topic ? '' : 'This is not the name of the topic.')
  const outcome = h('div', { class: 'stack' }, h('p', {}, 'This deletes the topic with all its records.'))
  get(`topics/${topic}/risk`).then((/** @type {Assessment} */ assessment) => {
    update(outcome, assessment.refusal ? notice('warn', sentence(printable(assessment.refusal))) : consequences(assessment))
  }, () => {})
  return {
    title: ['Delete topic ', name(topic), '?'],
    label: 'Delete',
    isDestructive: true,
    fields: [outcome, labelled('Type the name of the topic', typed)],
    command: () => [['topic', 'delete'], [topic]],
    async run() {
      await act('delete-topic', { topic })
      toast('Deleted topic ', name(topic), '.')
      location.hash = '#/topics'
    },
  }
}
