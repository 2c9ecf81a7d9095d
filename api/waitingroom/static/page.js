const $ = (id) => document.getElementById(id);
const sku = decodeURIComponent(location.pathname.split('/').pop());

// The heading and the text of each state.
const messages = {
  joining: ['Joining the queue', 'This takes a moment.'],
  captcha: ['One check first', 'It helps to keep scripts out of the queue.'],
  wrong: ['Please try again', 'That answer was wrong or has expired. Here are new digits.'],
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

function show(state) {
  const [heading, text] = messages[state] ?? messages.waiting;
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

function showPosition({ state, ahead }) {
  show(state);
  if ((state === 'waiting' || state === 'unlikely') && ahead !== undefined) {
    mostAhead = Math.max(mostAhead, ahead);
    showFigure(ahead.toLocaleString('en'), `${ahead === 1 ? 'person' : 'people'} ahead of you, estimated`);
    $('bar').classList.add('measured');
    $('bar').style.setProperty('--done', `${100 - 96 * ahead / mostAhead}%`);
  }
}

function showCountdown(seconds) {
  if (seconds > 0) showFigure(duration(seconds), 'until the opening');
  else show('waiting');
}

function duration(s) {
  if (s >= 2 * 86400) return `${Math.floor(s / 86400)} days`;
  const pad = (n) => String(Math.floor(n)).padStart(2, '0');
  return `${s >= 3600 ? `${Math.floor(s / 3600)}:` : ''}${pad(s / 60 % 60)}:${pad(s % 60)}`;
}

function showCaptcha({ url, audio, again }) {
  show(again ? 'wrong' : 'captcha');
  $(audio ? 'recording' : 'picture').src = url;
  $('picture').hidden = audio;
  $('recording').hidden = !audio;
  setText('prompt', audio ? 'Play the recording, and type the six digits' : 'Type the six digits in the picture');
  setText('renew', audio ? 'New recording' : 'New picture');
  setText('switch', audio ? 'Show a picture' : 'Listen instead');
  $('captcha').reset();
  $('captcha').hidden = false;
  $(audio ? 'recording' : 'answer').focus();
  return new Promise((resolve) => {
    const finish = (result) => {
      $('recording').pause();
      $('captcha').hidden = true;
      show('joining');
      resolve(result);
    };
    $('renew').onclick = () => finish({ audio });
    $('switch').onclick = () => finish({ audio: !audio });
    $('captcha').onsubmit = (event) => {
      event.preventDefault();
      finish($('answer').value.normalize('NFKC').replace(/\s/g, '')); // Some keyboards type wide digits.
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
  onTick: showCountdown,
  onCaptcha: showCaptcha,
  onActive: checkOut,
  onRetry: (code) => setText('notice', `${code === 'overloaded' ? 'The queue is busy' : 'Reconnecting'}. There is no need to reload.`),
})).catch((error) => {
  console.error(error); // for the shop's developer
  show(error.code === 'identity_invalid' ? error.code : 'failed');
});
