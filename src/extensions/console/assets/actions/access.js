// Manages users and ACLs.

/** @import { Acl, Action, Command, Maybe, User } from '../types' */
import { act } from '../api.js'
import { caller, option, risk } from '../caller.js'
import { toast } from '../dialog.js'
import { h } from '../dom.js'
import { choice, labelled, side, textInput, tick } from '../form.js'
import { counted, printable } from '../format.js'
import { copyButton, name, notice } from '../widgets.js'

/** @type {Record<string, { label: string, flag: string, operations: string[] }>} */
const RESOURCES = {
  Topic: { label: 'Topic', flag: '--topic', operations: ['Read', 'Write', 'Create', 'Delete', 'Alter', 'Describe', 'DescribeConfigs', 'AlterConfigs', 'All'] },
  Group: { label: 'Consumer group', flag: '--group', operations: ['Read', 'Delete', 'Describe', 'DescribeConfigs', 'AlterConfigs', 'All'] },
  TransactionalId: { label: 'Transactional id', flag: '--transactional-id', operations: ['Write', 'Describe', 'All'] },
  Subject: { label: 'Schema subject', flag: '--subject', operations: ['Read', 'Write', 'Delete', 'Describe', 'DescribeConfigs', 'AlterConfigs', 'All'] },
  Cluster: { label: 'Cluster', flag: '--cluster', operations: ['Create', 'Delete', 'Alter', 'Describe', 'DescribeConfigs', 'AlterConfigs', 'ClusterAction', 'IdempotentWrite', 'All'] },
}

/**
 * Creates a user, or replaces the password of `existing`.
 * @param {Maybe<string>} existing
 * @returns {Action}
 */
export function setPassword(existing) {
  const user = textInput({ required: true })
  const password = textInput({ type: 'password', autocomplete: 'new-password' })
  const who = () => existing ?? user.value.trim()
  const consequence = existing === caller.info?.user && ' You will have to log in again.'
  return {
    title: existing === null ? 'Create a user' : ['Replace the password of ', name(existing), '?'],
    label: existing === null ? 'Create' : 'Replace password',
    isDestructive: existing !== null,
    fields: [existing === null ? labelled('Name', user) : h('p', {}, risk('set-password'), consequence),
      labelled('Password', password, 'Leave it empty to generate one.')],
    command: () => [['user', existing === null ? 'create' : 'set-password'], [who() || 'NAME'], password.value ? ['--password-file', 'password.txt'] : []],
    async run() {
      /** @type {{ password: Maybe<string> }} */
      const generated = await act(existing === null ? 'create-user' : 'set-password', { user: who(), password: password.value })
      const done = [existing === null ? 'Created user ' : 'Replaced the password of ', name(who()), '.']
      if (generated.password === null) return toast(done)
      return [h('p', {}, done, ' Copy the password now; it is not shown again.'),
        h('div', { class: 'command secret' }, h('code', {}, generated.password), copyButton(generated.password, 'Copy the password'))]
    },
  }
}

/**
 * @param {User} user
 * @returns {Action}
 */
export const deleteUser = (user) => ({
  title: ['Delete user ', name(user.name), '?'],
  label: 'Delete',
  isDestructive: true,
  fields: h('p', {}, risk('delete-user'),
    user.acls > 0 && ` Its ${counted(user.acls, 'ACL')} will remain, and apply to a new user of this name.`),
  command: () => [['user', 'delete'], [user.name]],
  async run() {
    await act('delete-user', { user: user.name })
    toast('Deleted user ', name(user.name), '.')
  },
})

/**
 * @param {string} verb
 * @param {Acl} acl whose operation may be a list
 * @returns {Command}
 */
function aclCommand(verb, acl) {
  const flag = RESOURCES[acl.resource_type]?.flag
  // Kafka's tools can store ACLs for which there is no flag.
  const [, kind, who] = /^(User|Group):(.*)$/s.exec(acl.principal) ?? []
  if (!flag || !kind) return [['acl', 'list']]
  return [['acl', verb], [], [
    ...option(kind === 'Group' ? '--user-group' : '--user', /^(User|Group):/.test(who) ? acl.principal : who || 'NAME'),
    ...(flag === '--cluster' ? [flag] : option(flag, acl.name || 'NAME')), ...(acl.pattern_type === 'Prefixed' ? ['--prefix'] : []),
    ...option('--operation', acl.operation), ...option('--host', acl.host), ...(acl.permission === 'Deny' ? ['--deny'] : []),
  ]]
}

/**
 * The resources of an ACL in words, and the name that follows them.
 * @param {Acl} acl
 */
export function resourceOf({ resource_type: type, pattern_type: pattern, name }) {
  const kind = (RESOURCES[type]?.label ?? type).toLowerCase()
  if (type === 'Cluster') return ['the cluster', '']
  return pattern === 'Prefixed' ? [`${kind}s that begin with `, printable(name)] : name === '*' ? [`all ${kind}s`, ''] : [`${kind} `, printable(name)]
}

/** @param {Acl} acl */
const inWords = (acl) =>
  `${acl.permission} ${printable(acl.principal)} ${acl.operation} on ${resourceOf(acl).join('')}${['', '*'].includes(acl.host) ? '' : ` from ${printable(acl.host)}`}`

/**
 * @param {Maybe<string>} principal
 * @returns {Action}
 */
export function addAcls(principal) {
  const user = textInput({ required: true, value: principal?.replace(/^User:(?!Group:)/, '') ?? null })
  const [permission, host] = [choice([['Allow'], ['Deny']]), textInput({ placeholder: 'Any' })]
  const type = choice(Object.entries(RESOURCES).map(([value, { label }]) => [value, label]))
  const [resource, prefix] = [textInput({ required: true }), tick('The name is a prefix')]
  const names = new Set([...RESOURCES.Topic.operations.slice(0, -1), ...RESOURCES.Cluster.operations])
  const operations = [...names].map((operation) => ({ operation, ...tick(operation) }))
  function acl() {
    resource.disabled = prefix.element.hidden = type.value === 'Cluster'
    for (const one of operations) one.element.hidden = !RESOURCES[type.value].operations.includes(one.operation)
    const chosen = operations.filter((one) => one.input.checked && !one.element.hidden).map((one) => one.operation)
    operations.at(-1)?.input.setCustomValidity(chosen.length > 0 ? '' : 'Choose at least one operation.')
    return {
      permission: permission.value,
      principal: user.value.trim().replace(/^(?!User:|Group:)/, 'User:'),
      operation: chosen.join(),
      resource_type: type.value,
      pattern_type: prefix.input.checked && !resource.disabled ? 'Prefixed' : 'Literal',
      name: resource.disabled ? '' : resource.value.trim(),
      host: host.value.trim(),
    }
  }
  return {
    title: 'Add ACLs',
    label: 'Add',
    fields: [side(labelled('User', user, '* is everyone, and Group:NAME a group of users.'), labelled('Permission', permission)),
      side(labelled('Resource', type), labelled('Name', resource, '* is all of them.')), prefix.element,
      h('fieldset', { class: 'ticks' }, h('legend', {}, 'Operations'), operations.map((one) => one.element)),
      labelled('Host', host, 'An IP address or a CIDR range.')],
    command: () => aclCommand('add', acl()),
    review: async () => permission.value === 'Deny'
      && notice('warn', h('strong', {}, `${inWords(acl())}? `), risk('add-deny')),
    async run() {
      const acls = acl().operation.split(',').map((operation) => ({ ...acl(), operation }))
      await act('add-acls', { acls })
      toast(`Added ${counted(acls.length, 'ACL')}.`)
    },
  }
}

/**
 * @param {Acl} acl
 * @returns {Action}
 */
export const removeAcl = (acl) => ({
  title: 'Remove this ACL?',
  label: 'Remove',
  isDestructive: true,
  fields: [h('p', {}, h('strong', {}, inWords(acl))),
    h('p', {}, acl.permission === 'Deny' ? risk('remove-deny') : risk('remove-allow'))],
  command: () => aclCommand('remove', acl),
  async run() {
    await act('remove-acls', { acls: [acl] })
    toast('Removed the ACL.')
  },
})
