// These settings let the search answer questions such as "how do I restore a deleted key?". It ignores filler
// words, matches other forms of a word and common synonyms, and ranks the guides above the internal documents.
import { stemmer } from 'stemmer'

const fillerWords = new Set(
  `a about am an and are at be by can could do does for from happen happens has have holdfast how i if in into is it
   me much my need of on or should that the there this to up use want was we what when where which why will with
   you your`.split(/\s+/),
)

// synonyms maps words that readers type to the words that the pages use.
const synonyms = {
  accidentally: 'mistake',
  big: 'size',
  cas: 'swap',
  cert: 'certificate',
  crash: 'died',
  dead: 'died',
  decommission: 'remove',
  docker: 'compose',
  downgrade: 'roll',
  golang: 'go',
  https: 'tls',
  k8s: 'kubernetes',
  login: 'token',
  max: 'maximum',
  maximum: 'limit',
  mutex: 'lock',
  password: 'token',
  quickstart: 'tutorial',
  ram: 'memory',
  rollback: 'roll',
  ssl: 'tls',
  troubleshoot: 'runbooks',
  ui: 'console',
  undelete: 'restore',
}
const synonymStems = new Map(Object.entries(synonyms).map(pair => pair.map(word => stemmer(word))))

function indexTerm(word) {
  return fillerWords.has(word.toLowerCase()) ? null : stemmer(word)
}

function queryTerms(word) {
  const stem = indexTerm(word)
  return synonymStems.has(stem) ? [stem, synonymStems.get(stem)] : stem
}

function pageWeight(url) {
  if (!url.includes('/docs/')) {
    return 0.25 // design documents and the changelog
  }
  if (url.includes('/runbooks.html#') && !url.endsWith('#runbooks')) {
    return 0.1 // the index repeats the heading of each runbook
  }
  return /internals\/(?!architecture)|benchmarks|glossary|metrics|library|own-protocol|README/.test(url) ? 0.5 : 1
}

// VitePress sends the functions in miniSearch to the browser as source text, without the variables around them.
// They reach this module through a global instead, which the theme sets up by importing it.
globalThis.holdfastSearch = { indexTerm, queryTerms, pageWeight }

export const miniSearch = {
  options: {
    processTerm: word => globalThis.holdfastSearch.indexTerm(word),
  },
  searchOptions: {
    processTerm: word => globalThis.holdfastSearch.queryTerms(word),
    boostDocument: url => globalThis.holdfastSearch.pageWeight(url),
    boost: { title: 4, text: 2, titles: 1 },
    // An HTTP status says more than the words around it, of which "getting" even matches the method GET.
    boostTerm: term => (/^[45]\d\d$/.test(term) ? 10 : 1),
    // Only the last word can be incomplete, and only long words are matched despite a typo.
    prefix: (term, index, terms) => index === terms.length - 1 && term.length > 2,
    fuzzy: term => (term.length > 5 ? 1 : 0),
  },
}
