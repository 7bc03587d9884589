// The dialog of an action: its form, its command, a question before it destroys anything, and its outcome.

/** @import { Action, Child, Maybe, View } from './types' */
import { ApiError } from './api.js'
import { caller, shellLine } from './caller.js'
import { h, icon, update } from './dom.js'
import { printable, sentence } from './format.js'
import { prose } from './prose.js'
import { commandLine, empty, notice } from './widgets.js'

const TOAST_MS = 6000
/** Another node may show a change a moment later. */
const SETTLE_MS = 800
/** How long a dialog's buttons wait after it has shown something to read. It exceeds the usual interval of a double click. */
const READING_MS = 600

/** An action's `run` throws this if what the user confirmed no longer holds. The dialog then asks the new question. */
export class AskAgain extends Error {
  /** @param {Child} question */
  constructor(question) {
    super('the question has changed')
    this.question = question
  }
}

const toasts = document.body.appendChild(h('div', { class: 'toasts', role: 'status' }))

/** @param {Child[]} text */
export function toast(...text) {
  const element = notice('good', text)
  toasts.replaceChildren(element)
  setTimeout(() => element.remove(), TOAST_MS)
}

/**
 * Why an action cannot run from here.
 * @param {Maybe<string>} missing the right that the caller lacks
 * @returns {Child}
 */
function refusal(missing) {
  const refused = caller.info?.actions_refused
  if (refused) return [h('strong', {}, `${sentence(refused.message)}. `), refused.next]
  return missing && [h('strong', {}, `This needs ${missing}. `), 'Ask an administrator for an ACL that allows it.']
}

/**
 * Stands in for the content of a card that the caller may not see.
 * @param {string} right such as "Read on the topic"
 */
export const needs = (right) => empty(`This needs ${right}`, 'Ask an administrator for an ACL that allows it.')

/**
 * A button that opens an action. Without the right, the dialog still explains that, and shows the command.
 * @param {View} view
 * @param {string} label
 * @param {Maybe<string>} missing the right that the caller lacks
 * @param {() => Action} create
 */
export function actionButton(view, label, missing, create) {
  const onclick = () => open(view, create(), refusal(missing))
  return h('button', { type: 'button', class: refusal(missing) ? 'locked' : null, onclick }, refusal(missing) && icon('lock'), label)
}

/**
 * Lets a dialog's buttons act only on a deliberate press: one that begins after the user could read what the dialog shows.
 * That leaves out the rest of a double click or tap, a key that is held down, and a press that began earlier.
 * @param {HTMLDialogElement} dialog
 * @param {HTMLElement} buttons
 * @param {() => void} onchange called when the wait is over
 */
function guard(dialog, buttons, onchange) {
  let timer = 0
  let isPressStale = false
  const state = {
    isWaiting: false,
    /** Starts the wait, because the dialog shows something new. */
    wait() {
      state.isWaiting = isPressStale = true
      clearTimeout(timer)
      timer = window.setTimeout(() => {
        state.isWaiting = false
        onchange()
      }, READING_MS)
    },
  }
  // Each press during the wait starts it again, so that no run of quick presses reaches its end.
  const press = () => (state.isWaiting ? state.wait() : (isPressStale = false))
  const capture = { capture: true }
  dialog.addEventListener('pointerdown', press, capture)
  /** @param {KeyboardEvent} event */
  function onkeydown(event) {
    const isTyping = event.target instanceof HTMLTextAreaElement || (event.key === ' ' && event.target instanceof HTMLInputElement)
    if (!['Enter', ' '].includes(event.key) || isTyping) return
    if (event.repeat || state.isWaiting) event.preventDefault()
    if (!event.repeat) press()
  }
  // While the buttons are disabled, the focus may be outside the dialog.
  document.addEventListener('keydown', onkeydown, capture)
  dialog.addEventListener('close', () => {
    clearTimeout(timer)
    document.removeEventListener('keydown', onkeydown, capture)
  })
  buttons.addEventListener('click', (event) => {
    // `detail` counts the clicks of a series. It is 0 for a key, and for a screen reader, which presses nothing first.
    if (event.detail === 0 || (event.detail === 1 && !isPressStale)) return
    event.preventDefault()
    event.stopPropagation()
  }, capture)
  return state
}

/**
 * @param {View} view
 * @param {Action & { onClose?: () => void }} action
 * @param {Child} refused
 */
function open(view, action, refused) {
  const fields = h('fieldset', { class: 'stack' }, action.fields)
  const [question, problem, command] = [h('div', { class: 'stack' }), h('div', { role: 'alert' }), h('div')]
  const [cancel, submit] = [h('button', { type: 'button' }), h('button', { type: 'submit' })]
  const buttons = h('footer', {}, cancel, submit)
  const form = h('form', { class: 'stack' }, h('h2', { id: 'dialog-title' }, action.title), refused && notice('warn', refused),
    fields, question, problem, command, buttons)
  const dialog = document.body.appendChild(h('dialog', { 'aria-labelledby': 'dialog-title' }, form))
  /** @type {'form' | 'question' | 'done'} */
  let step = 'form'
  let isBusy = false
  const reading = guard(dialog, buttons, () => {
    show()
    focusCancel()
  })

  /** Without an input to hold the focus, Enter goes to the button that changes nothing. */
  function focusCancel() {
    const { activeElement: focused } = document
    const isTaken = focused instanceof HTMLElement && focused.matches('dialog :is(input, select, textarea, a)') && focused.checkVisibility()
    if (!isTaken) cancel.focus()
  }

  function show() {
    fields.hidden = step !== 'form'
    fields.disabled = isBusy
    cancel.disabled = isBusy || reading.isWaiting
    submit.disabled = cancel.disabled || Boolean(refused)
    submit.hidden = step === 'done'
    submit.className = step === 'question' || action.isDestructive ? 'danger' : 'primary'
    update(submit, step === 'form' && action.reviewLabel ? action.reviewLabel : action.label)
    update(cancel, { form: 'Cancel', question: 'Back', done: 'Close' }[step])
    update(command, step !== 'done' && commandLine(shellLine(action.command())))
  }

  /**
   * @param {'question' | 'done'} next
   * @param {Child} content
   */
  function present(next, content) {
    step = next
    update(question, content)
    reading.wait()
  }

  async function proceed() {
    const asked = step === 'form' && await action.review?.()
    if (asked) return present('question', asked)
    const outcome = await action.run()
    view.reload()
    setTimeout(view.reload, SETTLE_MS)
    if (outcome) present('done', outcome)
    else dialog.close()
  }

  form.oninput = () => {
    update(problem)
    show()
  }
  form.onsubmit = async (event) => {
    event.preventDefault()
    if (submit.disabled || step === 'done') return
    isBusy = true
    update(problem)
    show()
    try {
      await proceed()
    } catch (error) {
      if (error instanceof AskAgain) return present('question', error.question)
      if (!(error instanceof ApiError)) throw error
      update(problem, notice('bad', h('strong', {}, `${sentence(printable(error.message))}. `), error.code !== 'bad_request' && prose(error.next)))
    } finally {
      isBusy = false
      show()
      if (step !== 'form') focusCancel()
    }
  }
  cancel.onclick = () => {
    if (step !== 'question') return dialog.close()
    step = 'form'
    update(question)
    update(problem)
    show()
  }
  dialog.addEventListener('cancel', (event) => isBusy && event.preventDefault())
  dialog.onclose = () => {
    dialog.remove()
    action.onClose?.()
  }
  view.closed.addEventListener('abort', () => dialog.close())
  // The dialog may open under the second click of a double click.
  if (action.isDestructive && !refused) reading.wait()
  show()
  dialog.showModal()
  focusCancel()
}
