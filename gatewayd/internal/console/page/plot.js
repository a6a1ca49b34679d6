// A line plot with a time axis. The pointer or the arrow keys select a sample and show its value.

import { el, fill, svg } from './dom.js'
import { number, time } from './format.js'

// A series with a second, dashed line has a label for each line.
export const series = [
  { field: 'CacheReads', dashed: 'StoreReads', labels: ['caches', 'stores'], name: 'Reads', unit: '/s', help: "Reads served from the gateways' caches, and reads that reach the stores (dashed)" },
  { field: 'Writes', name: 'Writes', unit: '/s', help: 'New revisions per second in the cluster' },
  { field: 'ReadMillis', dashed: 'ReadP99Millis', labels: ['mean', 'p99'], name: 'Read latency', unit: ' ms', help: 'Time to serve a read at all gateways: mean, and p99 (dashed)' },
  { field: 'WriteMillis', dashed: 'WriteP99Millis', labels: ['mean', 'p99'], name: 'Write latency', unit: ' ms', help: 'Time to serve a write at all gateways: mean, and p99 (dashed)' },
  { field: 'Requests', name: 'Requests', unit: '/s', help: 'Requests per second at all gateways' },
  { field: 'Behind', name: 'Store lag (entries)', unit: '', help: 'Committed log entries that the slowest store has not applied' },
]

// axisTop rounds up to a number whose half is also round.
function axisTop(peak) {
  const power = 10 ** Math.floor(Math.log10(peak || 1))
  return [1, 2, 4, 6, 8, 10].find(factor => factor * power >= peak) * power
}

export class Plot {
  #series
  #samples = []
  #selected = null // Unix time
  #value = el('output')
  #cursor = el('div.cursor', { hidden: true })
  #drawing = svg('svg', { viewBox: '0 0 100 100', preserveAspectRatio: 'none', 'aria-hidden': true })
  #values = el('div.value-axis')
  #times = el('div.time-axis')

  constructor(series) {
    this.#series = series
    const point = event => this.#select(this.#timeAt(event.offsetX / area.clientWidth))
    const area = el('div.area', {
      tabIndex: 0, role: 'group', ariaLabel: `${series.help}. The arrow keys select a sample.`,
      onpointermove: point, onpointerdown: point,
      onpointerleave: event => event.pointerType === 'touch' || this.#select(null),
      onblur: () => this.#select(null),
      onkeydown: event => this.#step({ ArrowLeft: -1, ArrowRight: 1 }[event.key]),
    }, this.#drawing, this.#cursor)
    this.element = el('section.card.plot', el('h2', el('span', series.name), this.#value), el('p.soft', series.help), this.#values, area, this.#times)
  }

  update(samples) {
    this.#samples = samples
    const top = axisTop(Math.max(0, ...samples.flatMap(s => [s[this.#series.field] ?? 0, s[this.#series.dashed] ?? 0])))
    fill(this.#values, [top, top / 2, 0].map(n => el('span', n.toLocaleString('en', { notation: 'compact' }) + this.#series.unit)))
    fill(this.#times, samples.length > 1 ? [0, 0.5, 1].map(share => el('span', time(this.#timeAt(share)))) : 'Collecting samples…')
    fill(this.#drawing, svg('path', { d: 'M0 0H100M0 50H100M0 100H100' }), this.#lines(this.#series.field, top).map(points => [
      svg('polygon', { points: `${points[0][0]},100 ${points.join(' ')} ${points.at(-1)[0]},100` }),
      svg('polyline', { points: [points[0], ...points].join(' ') }), // the repeated point draws a lone sample as a dot
    ]), this.#lines(this.#series.dashed, top).map(points => svg('polyline', { class: 'dashed', points: [points[0], ...points].join(' ') })))
    this.#select(this.#selected)
  }

  // #lines returns lists of points. A sample without a value interrupts the line.
  #lines(field, top) {
    const lines = [[]]
    for (const sample of this.#samples) {
      const value = sample[field]
      if (value === undefined) lines.push([])
      else lines.at(-1).push([this.#percentOf(sample), 100 - value / top * 100])
    }
    return lines.filter(points => points.length)
  }

  #timeAt(share) {
    return this.#samples[0]?.Unix * (1 - share) + this.#samples.at(-1)?.Unix * share
  }

  #percentOf(sample) {
    return (sample.Unix - this.#timeAt(0)) / (this.#timeAt(1) - this.#timeAt(0) || 1) * 100
  }

  // #index finds the sample nearest to the selected time, or else the last sample.
  #index() {
    const distances = this.#samples.map(s => this.#selected ? Math.abs(s.Unix - this.#selected) : 0)
    return distances.lastIndexOf(Math.min(...distances))
  }

  #step(direction) {
    if (direction) this.#select(this.#samples[this.#index() + direction]?.Unix ?? this.#selected)
  }

  #select(unix) {
    this.#selected = unix
    const sample = this.#samples[this.#index()]
    const [value, second] = [this.#series.field, this.#series.dashed].map(f => sample?.[f] === undefined ? '–' : number(sample[f]) + this.#series.unit)
    const { labels } = this.#series
    const marked = Boolean(unix && sample)
    this.#value.ariaLive = marked ? 'polite' : 'off'
    fill(this.#value, marked && el('span.soft', `${time(sample.Unix)} `), labels ? `${labels[0]} ${value}, ${labels[1]} ${second}` : value)
    this.#cursor.hidden = !marked
    if (marked) this.#cursor.style.left = `${this.#percentOf(sample)}%`
  }
}
