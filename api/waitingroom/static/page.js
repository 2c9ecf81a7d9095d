const $ = (id) => document.getElementById(id);
const sku = decodeURIComponent(location.pathname.split('/').pop());

// The heading and the text of each state.
const messages = {
  joining: ['Joining the queue', 'This takes a moment.'],
  question: ['One question first', 'Answer it to join the queue.'],
  wrong: ['Please try again', 'That answer was not accepted.'],
  upcoming: ['The sale opens soon', 'Everyone who joins before the opening has the same chance.'],
  waiting: ['You are in the queue', 'Keep this page open. Reloading does not change your place.'],
  unlikely: ['It will probably sell out', 'You keep your place in case others do not buy.'],
  active: ['It is your turn', 'The checkout is ready for you.'],
  sold_out: ['Sold out', 'You keep your place in case items are returned.'],
  ended: ['The sale has ended', 'Thank you for waiting.'],
  identity_invalid: ['Please sign in again', 'Return to the shop, sign in, and open this page from there.'],
  failed: ['The queue is not available', 'Return to the shop and try again.'],
};

// setText avoids unchanged writes, which screen readers would announce again.
function setText(id, text) {
  if ($(id).textContent !== text) $(id).textContent = text;
}

let countdown;

function show(state) {
  const [heading, text] = messages[state] ?? messages.waiting;
  clearInterval(countdown);
  document.querySelector('main').dataset.state = state;
  document.title = heading;
  setText('heading', heading);
  setText('text', text);
  setText('notice', '');
  $('figure').hidden = true;
  $('bar').classList.remove('measured');
}

function showFigure(number, caption) {
  $('figure').hidden = false;
  setText('number', number);
  setText('caption', caption);
}

let mostAhead = 1;

function showPosition({ state, ahead, opens_at, server_time }) {
  show(state);
  if (state === 'upcoming' && opens_at) {
    // The device's clock may be wrong, so only its progress counts.
    const opens = Date.now() + Date.parse(opens_at) - Date.parse(server_time);
    const tick = () => opens > Date.now() ? showFigure(duration(opens - Date.now()), 'until the opening') : show('waiting');
    countdown = setInterval(tick, 250);
    tick();
  } else if ((state === 'waiting' || state === 'unlikely') && ahead !== undefined) {
    mostAhead = Math.max(mostAhead, ahead);
    showFigure(ahead.toLocaleString('en'), `${ahead === 1 ? 'person' : 'people'} ahead of you, estimated`);
    $('bar').classList.add('measured');
    $('bar').style.setProperty('--done', `${100 - 96 * ahead / mostAhead}%`);
  }
}

function duration(ms) {
  const s = Math.ceil(ms / 1000);
  if (s >= 2 * 86400) return `${Math.floor(s / 86400)} days`;
  const pad = (n) => String(Math.floor(n)).padStart(2, '0');
  return `${s >= 3600 ? `${Math.floor(s / 3600)}:` : ''}${pad(s / 60 % 60)}:${pad(s % 60)}`;
}

function ask(question, wrong) {
  show(wrong ? 'wrong' : 'question');
  setText('prompt', question);
  $('question').reset();
  $('question').hidden = false;
  $('answer').focus();
  return new Promise((resolve) => {
    $('question').onsubmit = (event) => {
      event.preventDefault();
      $('question').hidden = true;
      show('joining');
      resolve($('answer').value);
    };
  });
}

function checkOut(ticket) {
  const form = $('checkout');
  form.elements.sku.value = sku;
  form.elements.ticket.value = ticket;
  form.hidden = false;
  // After the back button, another automatic submission would trap the user.
  if (performance.getEntriesByType('navigation')[0]?.type !== 'back_forward') form.submit();
}

// The path is relative, so that the page works below a proxy's prefix. The import is dynamic, so
// that the page shows an error if the module cannot be loaded.
import('../queue.js').then(({ wait }) => wait({
  sku,
  identity: () => document.cookie.match(/(?:^|; )holdfast_identity=([^;]*)/)?.[1],
  used: new URLSearchParams(location.hash.slice(1)).get('used'),
  onPosition: showPosition,
  onQuestion: ask,
  onActive: checkOut,
  onRetry: () => setText('notice', 'Reconnecting. There is no need to reload.'),
})).catch((error) => {
  console.error(error); // for the shop's developer
  show(error.code === 'identity_invalid' ? error.code : 'failed');
});
