// The dialog of an action: its form, its command, a question before it destroys anything, and its outcome.

/** @import { Action, Child, Maybe, View } from './types' */
import { ApiError } from './api.js'
import { caller, shellLine } from './caller.js'
import { h, icon, update } from './dom.js'
import { printable, sentence } from './format.js'
import { commandLine, notice } from './widgets.js'

const TOAST_MS = 6000
/** Another node may show a change a moment later. */
const SETTLE_MS = 800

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
 * @param {View} view
 * @param {Action} action
 * @param {Child} refused
 */
function open(view, action, refused) {
  const fields = h('fieldset', { class: 'stack' }, action.fields)
  const [question, problem, command] = [h('div', { class: 'stack' }), h('div', { role: 'alert' }), h('div')]
  const [cancel, submit] = [h('button', { type: 'button' }), h('button', { type: 'submit' })]
  const form = h('form', { class: 'stack' }, h('h2', { id: 'dialog-title' }, action.title), refused && notice('warn', refused),
    fields, question, problem, command, h('footer', {}, cancel, submit))
  const dialog = document.body.appendChild(h('dialog', { 'aria-labelledby': 'dialog-title' }, form))
  /** @type {'form' | 'question' | 'done'} */
  let step = 'form'
  let isBusy = false

  function show() {
    fields.hidden = step !== 'form'
    fields.disabled = cancel.disabled = isBusy
    submit.disabled = isBusy || Boolean(refused)
    submit.hidden = step === 'done'
    submit.className = step === 'question' || action.isDestructive ? 'danger' : 'primary'
    update(submit, step === 'form' && action.reviewLabel ? action.reviewLabel : action.label)
    update(cancel, { form: 'Cancel', question: 'Back', done: 'Close' }[step])
    update(command, step !== 'done' && commandLine(shellLine(action.command())))
  }

  async function proceed() {
    const asked = step === 'form' && await action.review?.()
    const shown = asked || await action.run()
    if (!asked) {
      view.reload()
      setTimeout(view.reload, SETTLE_MS)
    }
    if (!shown) return dialog.close()
    step = asked ? 'question' : 'done'
    update(question, shown)
  }

  form.oninput = () => {
    update(problem)
    show()
  }
  form.onsubmit = async (event) => {
    event.preventDefault()
    isBusy = true
    update(problem)
    show()
    try {
      await proceed()
    } catch (error) {
      if (!(error instanceof ApiError)) throw error
      update(problem, notice('bad', h('strong', {}, `${sentence(printable(error.message))}. `), error.code !== 'bad_request' && error.next))
    } finally {
      isBusy = false
      show()
      // A second Enter must not answer the question.
      if (step !== 'form') cancel.focus()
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
  dialog.onclose = () => dialog.remove()
  view.closed.addEventListener('abort', () => dialog.close())
  show()
  dialog.showModal()
  if (!fields.querySelector('input, select, textarea')) cancel.focus()
}
