// Returns the lowest contrast of any text with its background, by WCAG 2, and that text.
const channels = text => text.match(/[\d.]+/g).map(Number);
const light = ([r, g, b]) => [r, g, b].map(c => (c /= 255) <= .04045 ? c / 12.92 : ((c + .055) / 1.055) ** 2.4)
  .reduce((sum, c, i) => sum + c * [.2126, .7152, .0722][i], 0);
let worst = [99, ""];
const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
while (walker.nextNode()) {
  const it = walker.currentNode.parentElement;
  if (!walker.currentNode.data.trim() || !it.checkVisibility() || it.closest("script, title, option")) continue;
  let behind = it;
  while (behind && (channels(getComputedStyle(behind).backgroundColor)[3] ?? 1) === 0) behind = behind.parentElement;
  const style = getComputedStyle(it), ink = light(channels(it.closest("svg") ? style.fill : style.color));
  const ground = light(channels(getComputedStyle(behind ?? document.body).backgroundColor));
  const ratio = (Math.max(ink, ground) + .05) / (Math.min(ink, ground) + .05);
  if (ratio < worst[0]) worst = [ratio, walker.currentNode.data];
}
return worst;
