// Live line charts, drawn by uPlot, with marks for events.

/** @import { Mark, Maybe, Plot, PlotClass } from './types' */
import { h, update } from './dom.js'
import { UNKNOWN, counted, time } from './format.js'

const UPlot = /** @type {PlotClass} */ (Reflect.get(globalThis, 'uPlot'))
const COLOURS = ['#14a394', '#6478f0', '#e08a1e', '#c759c4', '#3d9fe0', '#8ca823', '#e2627a', '#8f7ad8', '#8892a0']
const HEIGHT = 150
const SPAN_SECONDS_MIN = 30
const POINTS_MAX = 150
/** Events that are closer together than this share a mark. */
const MARK_WIDTH = 20
const TIP_LINES_MAX = 4

export class Chart {
  /** @type {Maybe<Plot>} */
  #plot = null
  /** @type {string[]} */
  #labels = []
  /** Times in seconds, and then one list per series. @type {Maybe<number>[][]} */
  #data = [[], []]
  /** What the legend says about each series. @type {(Maybe<string> | undefined)[]} */
  #notes = []
  /** @type {Mark[]} */
  #marks = []
  #marksHref = ''
  #marksNote = ''
  #format
  #total = h('strong', {}, UNKNOWN)
  #legend = h('div', { class: 'legend' })
  #area = h('div', { class: 'plot' })
  #markRow = h('div', { class: 'marks', onmouseleave: () => this.#placeMarks() })

  /**
   * @param {string} title
   * @param {(value: number) => string} format
   * @param {AbortSignal} closed
   */
  constructor(title, format, closed) {
    this.#format = format
    this.element = h('section', { class: 'card chart' }, h('header', {}, h('h2', {}, title), this.#total), this.#markRow, this.#area, this.#legend)
    const observer = new ResizeObserver(() => this.#plot?.setSize({ width: this.#area.clientWidth, height: HEIGHT }))
    observer.observe(this.#area)
    closed.addEventListener('abort', () => {
      observer.disconnect()
      this.#plot?.destroy()
    })
  }

  /**
   * @param {number[]} timesMs
   * @param {{ label: string, note?: Maybe<string>, values: Maybe<number>[] }[]} series
   */
  show(timesMs, series) {
    this.#data = [timesMs.map((ms) => ms / 1000), ...series.map((one) => one.values)]
    this.#notes = series.map((one) => one.note)
    const labels = series.map((one) => one.label)
    if (!this.#plot || labels.join() !== this.#labels.join()) {
      this.#labels = labels
      this.#plot?.destroy()
      this.#plot = new UPlot(this.#options(), this.#data, this.#area)
    } else this.#plot.setData(this.#data)
    this.#describe()
  }

  /**
   * Adds the present value to a chart of one series.
   * @param {Maybe<number>} value
   */
  append(value) {
    const times = [...this.#data[0].map((seconds) => Number(seconds) * 1000), Date.now()]
    this.show(times.slice(-POINTS_MAX), [{ label: '', values: [...this.#data[1], value].slice(-POINTS_MAX) }])
  }

  /** The time at the left edge, once there is data. */
  get startMs() {
    const times = this.#data[0]
    return times.length === 0 ? null : 1000 * Math.min(Number(times[0]), Number(times.at(-1)) - SPAN_SECONDS_MIN)
  }

  /**
   * Marks events on the time axis.
   * @param {Mark[]} marks
   * @param {string} href the page that lists them
   * @param {string} note what the legend says about missing marks
   */
  mark(marks, href, note) {
    this.#marks = [...marks].sort((a, b) => a.timeMs - b.timeMs)
    this.#marksHref = href
    this.#placeMarks()
    this.note(note)
  }

  /** @param {string} text */
  note(text) {
    this.#marksNote = text
    this.#describe()
  }

  #placeMarks() {
    const plot = this.#plot
    const { startMs } = this
    // A mark that moved away from the pointer would close the text that is being read.
    if (!plot || startMs === null || this.#markRow.querySelector('.mark:hover')) return
    /** @type {{ x: number, marks: Mark[] }[]} */
    const groups = []
    for (const mark of this.#marks.filter(({ timeMs }) => timeMs >= startMs)) {
      // An event may be newer than the last sample.
      const x = plot.over.offsetLeft + Math.min(plot.valToPos(mark.timeMs / 1000, 'x'), plot.over.clientWidth)
      const last = groups.at(-1)
      if (last && x - last.x < MARK_WIDTH) last.marks.push(mark)
      else if (Number.isFinite(x)) groups.push({ x, marks: [mark] })
    }
    update(this.#markRow, groups.map(({ x, marks }) => {
      const lines = marks.slice(0, TIP_LINES_MAX).map(({ timeMs, text }) => ({ when: time(timeMs).slice(11, 19), text }))
      const range = `since=${marks[0].timeMs}&until=${marks.at(-1)?.timeMs}`
      const href = `${this.#marksHref}${this.#marksHref.includes('?') ? '&' : '?'}${range}`
      return h('div', { class: 'mark' },
        h('button', { style: `left: ${x.toFixed(0)}px`, 'aria-label': `${counted(marks.length, 'event')} at ${lines[0].when}: ${lines[0].text}` }, marks.length > 9 ? '+' : marks.length > 1 && marks.length),
        h('div', { class: 'tip', role: 'tooltip' },
          lines.map(({ when, text }) => h('p', {}, h('time', {}, when), text)),
          h('a', { href }, marks.length > lines.length ? `See all ${marks.length} in Events` : 'See in Events')))
    }))
  }

  /** Shows the values under the pointer, or else the latest. */
  #describe() {
    const [times, ...series] = this.#data
    const pointed = this.#plot?.cursor.idx ?? null
    const values = series.map((one) => one[pointed ?? times.length - 1] ?? null)
    const known = values.filter((value) => value !== null)
    update(this.#total, known.length ? this.#format(known.reduce((sum, value) => sum + value)) : UNKNOWN)
    const entries = this.#labels.map((label, index) => {
      const swatch = h('i', { style: `background: ${COLOURS[index % COLOURS.length]}` })
      const value = values[index]
      return label && h('span', {}, swatch, label, this.#notes[index] && ` (${this.#notes[index]})`, pointed !== null && h('b', {}, value === null ? UNKNOWN : this.#format(value)))
    })
    const when = pointed === null ? !this.#labels[0] && 'Since this page was opened' : time(Number(times[pointed]) * 1000).slice(11, 19)
    update(this.#legend, entries, when && h('span', {}, when), this.#marksNote && h('span', {}, this.#marksNote))
  }

  #options() {
    const axis = { stroke: '#828b99', font: `11px ${getComputedStyle(document.body).fontFamily}`, ticks: { show: false } }
    /** @type {(format: (value: number) => string) => (plot: Plot, splits: number[]) => string[]} */
    const labelled = (format) => (_, splits) => splits.map(format)
    /** @type {(plot: Plot, min: Maybe<number>, max: Maybe<number>) => number[]} */
    const timeRange = (_, min, max) => {
      const end = this.#data[0].at(-1) ?? max ?? Date.now() / 1000
      return [Math.min(this.#data[0][0] ?? min ?? end, end - SPAN_SECONDS_MIN), end]
    }
    /** @type {typeof timeRange} */
    const valueRange = (_, __, max) => [0, Math.max(4, (max ?? 0) * 1.15)]
    const lines = this.#labels.map((_, index) => {
      const stroke = COLOURS[index % COLOURS.length]
      return { stroke, fill: this.#labels.length === 1 ? `${stroke}1c` : undefined, width: 1.75, points: { show: false } }
    })
    return {
      width: this.#area.clientWidth,
      height: HEIGHT,
      padding: [8, 32, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false, y: false } },
      scales: { x: { range: timeRange }, y: { range: valueRange } },
      axes: [
        { ...axis, size: 24, space: 80, grid: { show: false }, values: labelled((at) => time(at * 1000).slice(11, 19)) },
        { ...axis, size: 66, space: 32, grid: { stroke: '#828b9926', width: 1 }, values: labelled(this.#format) },
      ],
      series: [{}, ...lines],
      hooks: { setCursor: [() => this.#describe()], draw: [() => this.#placeMarks()] },
    }
  }
}
