// Numbers, sizes and times. The arguments may be strings, because protobuf's JSON quotes 64-bit integers.

export const number = n => Number(n).toLocaleString('en', { maximumFractionDigits: n < 1 ? 2 : n < 10 ? 1 : 0 })

export const plural = (n, one, many = one + 's') => Number(n) === 1 ? one : many

export const count = (n, one, many) => `${number(n)} ${plural(n, one, many)}`

export function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(bytes, 1)) / 3))
  return `${number(bytes / 1000 ** power)} ${['B', 'kB', 'MB', 'GB', 'TB'][power]}`
}

export function duration(seconds) {
  if (seconds < 120) return `${Math.round(seconds)} s`
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`
  return seconds < 172800 ? `${Math.round(seconds / 3600)} h` : `${number(Math.round(seconds / 86400))} days`
}

export const time = (unix = Date.now() / 1000) => new Date(unix * 1000).toLocaleTimeString('en-GB')

export const sum = numbers => numbers.reduce((total, n) => total + Number(n), 0)
