// Keeps the status of an order current. Reloading the whole page would move the keyboard's focus.
const region = document.querySelector('[data-live]');

while (region) {
  await new Promise((resolve) => setTimeout(resolve, 1000));
  try {
    const response = await fetch(location.href, { signal: AbortSignal.timeout(10_000) });
    const page = new DOMParser().parseFromString(await response.text(), 'text/html');
    const current = page.querySelector('[data-live]');
    if (current && current.innerHTML !== region.innerHTML) region.replaceChildren(...current.childNodes);
  } catch {
    // The shop is unreachable. The next round tries again.
  }
}

export {};
