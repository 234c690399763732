// These rules choose a layout for each table, so that no table has to scroll sideways. theme/tables.css draws them.

// These are estimates in pixels for the text of a table on a phone. tables.test.js measures the result.
const characterWidth = 7.5
const cellPadding = 16
const phoneWidth = 340

// readRows returns the cells of the table that begins at tokens[start].
function readRows(tokens, start) {
  const rows = []
  for (let i = start; tokens[i].type !== 'table_close'; i++) {
    if (tokens[i].type === 'tr_open') {
      rows.push([])
    } else if (tokens[i].type === 'inline') {
      rows.at(-1).push({ tag: tokens[i - 1], text: tokens[i].children.map(child => child.content).join('') })
    }
  }
  return rows
}

// readableWidth estimates the width at which no word of a cell is split, and its prose is not a narrow ribbon.
function readableWidth({ text }) {
  const prose = Math.min(text.length / 3, 24)
  const words = text.split(' ').map(word => word.length)
  return Math.max(prose, ...words) * characterWidth + cellPadding
}

function chooseLayout(rows) {
  const [header] = rows
  if (['flag', 'metric'].includes(header[0].text) && header.some(cell => cell.text === 'meaning')) {
    return 'definitions'
  }

  const widths = header.map((_, column) => Math.max(...rows.map(row => readableWidth(row[column]))))
  return widths.reduce((sum, width) => sum + width) > phoneWidth ? 'wide' : 'narrow'
}

export function renderTables(md) {
  md.renderer.rules.table_open = (tokens, index) => {
    const rows = readRows(tokens, index)
    const [header, ...body] = rows

    // A layout that hides the header repeats it in each cell.
    for (const row of body) {
      row.forEach((cell, column) => cell.tag.attrSet('data-label', header[column].text))
    }

    // Browsers squeeze short columns beside one long cell. These widths, which the browser scales down to fit, give
    // more room to a column with more text, but less than in proportion.
    const layout = chooseLayout(rows)
    if (layout === 'wide') {
      header.forEach((cell, column) => {
        const meanLength = rows.reduce((sum, row) => sum + row[column].text.length, 0) / rows.length
        cell.tag.attrSet('style', `width:${Math.round(100 * meanLength ** 0.6)}px;${cell.tag.attrGet('style') ?? ''}`)
      })
    }

    return `<table class="${layout}" tabindex="0">\n`
  }
}
