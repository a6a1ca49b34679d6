// The difference between two lists of lines, by Myers' O(ND) algorithm.

const editsMax = 5000 // with more deleted and inserted lines, the changed region appears as one replacement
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
  // reach[d][n] is the furthest index in a after d edits, of which n are deletions. The index in b is greater by d - 2n.
  const reach = []
  const deletes = (d, n) => n === d || n > 0 && reach[d - 1][n - 1] >= reach[d - 1][n]
  const afterEdit = (d, n) => d && (deletes(d, n) ? reach[d - 1][n - 1] + 1 : reach[d - 1][n])

  function backtrack(d, n) {
    const parts = []
    for (; d >= 0; d--) {
      const i = afterEdit(d, n)
      parts.push(a.slice(i, reach[d][n]).map(kept))
      if (d) parts.push(deletes(d, n) ? deleted(a[i - 1]) : inserted(b[i + d - 2 * n - 1]))
      if (deletes(d, n)) n--
    }
    return parts.reverse().flat()
  }

  for (let d = 0; d <= editsMax; d++) {
    reach.push(new Uint32Array(d + 1))
    for (let n = 0; n <= d; n++) {
      let i = afterEdit(d, n)
      while (i < a.length && a[i] === b[i + d - 2 * n]) i++
      reach[d][n] = i
      if (i === a.length && i + d - 2 * n === b.length) return backtrack(d, n)
    }
  }
  return [...a.map(deleted), ...b.map(inserted)]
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
