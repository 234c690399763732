// A place is the state of the Data view that its address holds:
//
//   prefix  the open folder                     key     the open key, or ''
//   begins  typed text that follows the prefix  create  the form for a new key is open
//   after   the page begins behind this key     follow  the changes of the listed keys are shown
import { go, link } from '../ui.js';
import { asMember, member } from './data-bytes.js';
import { grantsOf, missing } from './data-requests.js';

export const folderOf = (key) => key.slice(0, key.lastIndexOf('/') + 1);

// readPlace returns the place of an address.
export function readPlace(params, caller) {
  const bytesOf = (name) => {
    try {
      return member(params, name);
    } catch {
      return undefined; // the address has no valid base64
    }
  };
  const key = bytesOf('key') ?? '';
  return {
    prefix: params.top ? '' : bytesOf('prefix') ?? firstPrefix(caller, key), begins: params.begins ?? '',
    after: bytesOf('after') ?? '', key, create: Boolean(params.create), follow: Boolean(params.follow),
  };
}

// firstPrefix returns the folder of a key. If the caller may not list that folder, it returns the caller's only grant.
function firstPrefix(caller, key) {
  const folder = folderOf(key);
  if (!missing(caller, ['list'], folder)) return folder;
  const prefixes = new Set(grantsOf(caller).map((g) => g.prefix).filter((prefix) => !key || key.startsWith(prefix)));
  return prefixes.size === 1 ? [...prefixes][0] : folder;
}

// paramsOf is the reverse of readPlace. An address has no empty parameters, so top stands for the empty prefix.
const paramsOf = ({ prefix = '', begins, after = '', key = '', create, follow }) => ({
  ...asMember('prefix', prefix), top: !prefix && key.includes('/') ? 1 : '', begins, ...asMember('after', after),
  ...asMember('key', key), create: create ? 1 : '', follow: follow ? 1 : '',
});

export const linkTo = (place) => link('data', paramsOf(place));
export const goTo = (place) => go('data', paramsOf(place));
