/**
 * Configuration that several processes share. Each watches the changes of the others, and no change overwrites another one.
 *
 *     node shared_configuration.mjs follow &
 *     node shared_configuration.mjs set log-level debug
 *     node shared_configuration.mjs add hosts cat.example
 *     node shared_configuration.mjs add hosts dog.example
 *
 * A setting is a key under `configuration/`. `add` reads a list and writes it back only if its version is still the same. Otherwise it reads the
 * list again.
 *
 * ANNULUS_ENDPOINT names the store. The default is 127.0.0.1:7070.
 */

import { Client, ConditionFailed } from 'annulus-client';

const PREFIX = 'configuration/';
const store = new Client();

/** Prints the configuration now and after each change, until Ctrl-C. */
async function follow() {
  const settings = new Map();
  let isComplete = false;
  for await (const event of await store.watch({ prefixes: [PREFIX], values: true, current: true })) {
    if (event.type === 'reset') {
      // All settings follow, up to the next `progress`. Until then, the previous configuration stays in use.
      settings.clear();
      isComplete = false;
    } else if (event.type === 'put') settings.set(event.key.slice(PREFIX.length), event.text);
    else if (event.type === 'delete') settings.delete(event.key.slice(PREFIX.length));
    else if (event.type === 'progress' && !isComplete) isComplete = true;
    else continue;
    if (isComplete) reload(settings);
  }
}

/**
 * Uses a complete configuration. This program only prints it.
 * @param {Map<string, string>} settings
 */
function reload(settings) {
  const names = [...settings.keys()].sort();
  console.log(JSON.stringify(Object.fromEntries(names.map((name) => [name, settings.get(name)]))));
}

/**
 * Adds a word to a list of words.
 * @param {string} name
 * @param {string} word
 */
async function add(name, word) {
  for (;;) {
    const item = await store.get(PREFIX + name);
    const words = new Set(item?.text.split(' '));
    try {
      await store.put(PREFIX + name, [...words.add(word)].join(' '), { ifVersion: item?.version ?? 0 });
      return;
    } catch (error) {
      if (!(error instanceof ConditionFailed)) throw error;
    }
  }
}

const [command, name, value] = process.argv.slice(2);
if (command === 'follow') await follow();
else if (command === 'set' && value !== undefined) await store.put(PREFIX + name, value);
else if (command === 'add' && value !== undefined) await add(name, value);
else {
  console.error('usage: shared_configuration.mjs follow | set NAME VALUE | add NAME WORD');
  process.exitCode = 2;
}
