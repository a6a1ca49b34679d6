// The difference between two lists of lines, by their longest common subsequence.

const cellsMax = 16_000_000 // a larger comparison shows the changed region as one replacement
const contextLines = 3

const kept = text => ({ text })
const deleted = text => ({ text, change: 'del' })
const inserted = text => ({ text, change: 'ins' })

export function diffLines(before, after) {
  const shorter = Math.min(before.length, after.length)
  let head = 0
  let tail = 0
  while (head < shorter && before[head] === after[head]) head++
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail++
  const middle = lines => lines.slice(head, lines.length - tail)
  return [...before.slice(0, head).map(kept), ...align(middle(before), middle(after)), ...before.slice(before.length - tail).map(kept)]
}

function align(a, b) {
  if (a.length * b.length > cellsMax) return [...a.map(deleted), ...b.map(inserted)]
  // common[i][j] is the length of the longest common subsequence of a.slice(i) and b.slice(j).
  const common = Array.from({ length: a.length + 1 }, () => new Uint16Array(b.length + 1))
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      common[i][j] = a[i] === b[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1])
    }
  }
  const lines = []
  for (let i = 0, j = 0; i < a.length || j < b.length;) {
    if (a[i] === b[j]) {
      lines.push(kept(a[i++]))
      j++
    } else if (i < a.length && common[i + 1][j] === common[i][j]) {
      lines.push(deleted(a[i++]))
    } else {
      lines.push(inserted(b[j++]))
    }
  }
  return lines
}

// withContext replaces each run of lines that are far from a change with { skipped: length }.
export function withContext(lines) {
  const result = []
  lines.forEach((line, i) => {
    if (lines.slice(Math.max(0, i - contextLines), i + contextLines + 1).some(near => near.change)) result.push(line)
    else if (result.at(-1)?.skipped) result.at(-1).skipped++
    else result.push({ skipped: 1 })
  })
  return result
}
