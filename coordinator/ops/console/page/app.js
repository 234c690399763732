// The shell: navigation, the token, the state of the connection, and the view that the address names.
import { askForToken, currentSession, useHash, usePoll, useQuestion } from './api.js';
import { Dialog, SEVERITIES, Prose, can, go, hasKeys, html, isLive, link, render, seconds, sentence, useEffect, useLayoutEffect, useRef } from './ui.js';
import { Data } from './views/data.js';
import { dropDrafts } from './views/data-editor.js';
import { Events } from './views/events.js';
import { HotKeys } from './views/hot-keys.js';
import { Nodes } from './views/nodes.js';
import { Overview } from './views/overview.js';
import { Partitions } from './views/partitions.js';

// A view with keys exists only in a cluster of data nodes. All views but Data need the capability view.
const VIEWS = [
  { id: 'overview', title: 'Overview', View: Overview },
  { id: 'partitions', title: 'Partitions', View: Partitions },
  { id: 'data', title: 'Data', View: Data, keys: true },
  { id: 'nodes', title: 'Nodes', View: Nodes },
  { id: 'events', title: 'Events', View: Events },
  { id: 'hot', title: 'Hot keys', View: HotKeys, keys: true },
];

// OLD is the age in milliseconds at which the page starts to show how old the map is.
const OLD = 3000;

const currentAddress = () => location.hash.slice(2).split('?');

let lastUser = null;

// forgetOtherUser drops the drafts, and the key names and filters in the address, if someone else has signed in. A user
// who renews a signed token keeps them.
function forgetOtherUser({ subject }) {
  const session = currentSession();
  const isOther = lastUser && session !== lastUser.session && subject !== lastUser.subject;
  lastUser = { session, subject };
  if (!isOther) return;
  dropDrafts();
  go(currentAddress()[0]);
}

// signOut relies on the reload to drop the token, and all else that is in memory.
function signOut() {
  go(currentAddress()[0]);
  location.reload();
}

function App() {
  useHash();
  const question = useQuestion();
  const identity = usePoll('/v1/caller', { every: 2 }), caller = identity.data;
  if (caller) forgetOtherUser(caller);
  const [name, query] = currentAddress();
  const sees = caller && can(caller, 'view');
  const polled = usePoll(sees ? '/v1/status' : null), status = polled.data ?? null;
  const connection = sees ? polled : identity;

  const library = status && !hasKeys(status);
  const offered = VIEWS.filter((v) => (sees ? !(library && v.keys) : caller && v.id === 'data'));
  const view = offered.find((v) => v.id === name) ?? offered[0];
  const severity = SEVERITIES[status?.findings[0]?.severity] ?? '';
  // Only certificates give a cluster a name. Without one, the beginning of its ID identifies it.
  const clusterName = status?.name ?? (library ? status.cluster.application : status?.cluster.id.slice(0, 8));
  useEffect(() => { document.title = [view?.title, clusterName, 'Holdfast'].filter(Boolean).join(' – '); }, [view, clusterName]);

  // Without a valid credential, nothing of the last user's session remains on the screen.
  if (question && !question.isOptional) return html`<main class="sign-in"><${SignIn} question=${question} /></main>`;
  const ready = caller && (status || !sees);
  return html`<header>
      <button class="skip button" onClick=${() => document.querySelector('main').focus()}>Skip to content</button>
      <p class="brand muted"><b>Holdfast</b> <span title="Cluster">${clusterName}</span></p>
      <nav aria-label="Views">${offered.map((v) => html`
        <a key=${v.id} href=${link(v.id)} aria-current=${v === view ? 'page' : null}>${v.title}
          ${v.id === 'overview' && html`<i class="dot ${severity}" role="img" aria-label=${severity ? 'has findings' : 'no findings'} />`}</a>`)}
      </nav>
      <p class="connection muted">${status && html`<${MapAge} polled=${polled} />`}${caller && html`<${Caller} caller=${caller} />`}</p>
    </header>
    <main tabindex="-1" class="${view?.id ?? ''} ${connection.problem ? 'stale' : ''}">
      ${ready && html`<${view.View} key=${status?.cluster.id} status=${status} caller=${caller} params=${Object.fromEntries(new URLSearchParams(query))} />`}
      ${!ready && connection.problem && html`<section class="waiting" role="alert"><h1>This server cannot show the cluster yet</h1>
        <p><${Prose} text=${sentence(connection.problem.detail)} /></p><p class="muted">The page keeps retrying.</p></section>`}
    </main>
    ${ready && connection.problem && html`<${Lost} connection=${connection} status=${status} />`}
    ${question && html`<${Dialog} onClose=${() => question.answer('')}>
      <${SignIn} question=${question} /></${Dialog}>`}`;
}

function SignIn({ question }) {
  const { problem } = question, rejected = question.rejected || problem?.code === 'certificate-rejected';
  const field = useRef();
  useLayoutEffect(() => { field.current.focus(); field.current.select(); }, [question]);
  const submit = (e) => {
    e.preventDefault();
    question.answer(field.current.value.trim());
  };
  return html`<form class="token" onSubmit=${submit}>
    <h1 id="dialog-title">Enter a token</h1>
    ${rejected ? html`<p class="error-message" role="alert">${sentence(problem.detail)}</p>`
      : html`<p>${problem?.code === 'token-required' ? 'Another server must do this, and your certificate cannot be passed on to it.'
        : 'The console of this Holdfast cluster shows what the role of your token may see.'}</p>`}
    <p class="buttons">
      <input ref=${field} name="token" aria-label="Token" type="password" autocomplete="off" required pattern="\\s*[!-~]+\\s*" />
      <button class="button primary">Continue</button>
      ${question.isOptional && html`<button class="button" type="button" onClick=${() => question.answer('')}>Cancel</button>`}
    </p>
    <p class="muted">An administrator creates one with <code>holdfast token create --role viewer</code>.
      ${' '}This tab keeps it in memory, until you close or reload it.</p>
  </form>`;
}

function MapAge({ polled: { data: status, problem, received } }) {
  const age = Date.parse(status.time) - Date.parse(status.map_time) + (problem ? Date.now() - received : 0);
  const old = status.map_time ? age >= OLD && `${seconds(age)} old` : 'not confirmed by a leader';
  return html`<span class="via">via ${status.via}</span>
    <span>map ${status.cluster.map_version}${old && html`, <span class="old">${old}</span>`}</span>`;
}

function Caller({ caller }) {
  if (!caller.authorization) return null;
  const hasToken = caller.credential === 'token';
  return html`<span class="caller">${caller.subject}, ${caller.role || 'no role'}</span>
    <button class="plain" onClick=${() => (hasToken ? signOut() : askForToken())}>${hasToken ? 'Sign out' : 'Use a token'}</button>`;
}

// Lost reports that the page's own server is failing, how old the stats are, and where else the console is served.
function Lost({ connection: { problem, received }, status }) {
  const others = (status?.nodes ?? []).filter((n) => isLive(n) && n.http_addr && n.id !== status.via).slice(0, 3);
  const address = (n) => `${location.protocol}//${n.http_addr}/${location.hash}`;
  return html`<footer class="lost">
    <b role="alert">${problem.status ? sentence(problem.detail.split('\n')[0]) : `${status?.via ?? 'The server'} does not respond.`}</b>
    <span>What you see is ${seconds(Date.now() - received)} old. The page keeps retrying.</span>
    ${others.length > 0 && hasKeys(status) && html`<span>Open the console at${others.map((n) => html` <a href=${address(n)}>${n.id}</a>`)}</span>`}
  </footer>`;
}

render(html`<${App} />`, document.body);
