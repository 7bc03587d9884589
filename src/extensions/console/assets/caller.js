// The serving node and the caller's rights, and commands as this caller would type them.

/** @import { Command, Info, Maybe } from './types' */
import { quoted } from './format.js'

/** Set before any page loads. @type {{ info: Maybe<Info> }} */
export const caller = { info: null }

let held = Promise.resolve()

/** Resolves when pages may read. A request with a login that has ended would make the browser ask for another. */
export const mayRead = () => held

/** Keeps pages from reading, until the returned function is called. */
export function holdReads() {
  let release = () => {}
  held = new Promise((resolve) => (release = resolve))
  return release
}

/** @param {string} operation */
export const mayOnCluster = (operation) => Boolean(caller.info?.may.cluster.includes(operation))

/**
 * What an action puts at risk, in the words of the command line.
 * @param {string} name
 */
export const risk = (name) => caller.info?.risks[name] ?? ''

/** The flag with which `consume` shows records as the console does. */
export const decodeFlag = () => (caller.info?.has_schemas && caller.info.may.see_schemas ? ['--decode'] : [])

/**
 * An option with its value, or nothing without one.
 * @param {string} flag
 * @param {Maybe<string | number> | undefined} value
 */
export function option(flag, value) {
  const text = String(value ?? '')
  return text === '' ? [] : text.startsWith('-') ? [`${flag}=${text}`] : [flag, text]
}

/** @param {Command} command */
export function shellLine([words, operands = [], own = [], input = []]) {
  const { info } = caller
  const login = info?.user ? ['--command-config', 'client.properties'] : []
  const options = [...own, ...(info?.bootstrap ? ['-b', info.bootstrap] : []), ...login]
  const looksLikeOption = operands.some((operand) => operand.startsWith('-'))
  const rest = looksLikeOption ? [...options, '--', ...operands] : [...operands, ...options]
  const pipe = input.length > 0 ? `printf '%s\\n' ${input.map(quoted).join(' ')} | ` : ''
  return pipe + ['purlin', ...words, ...rest].map(quoted).join(' ')
}
