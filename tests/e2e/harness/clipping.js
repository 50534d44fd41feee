// Describes what the screen cuts off or hides behind a sideways scroll. Pages and lists may scroll down; the menu may not.
async () => {
  for (const _ of [1, 2]) await new Promise(requestAnimationFrame);
  // Text for screen readers, form controls, and users' keys and hex dumps, which have any length.
  const EXEMPT = ".unseen, .dense .word, input, textarea, select, .key-list .name, .value.dump";
  const page = document.documentElement;
  const found = page.scrollWidth > page.clientWidth ? [`the page is ${page.scrollWidth} px wide`] : [];
  for (const box of document.body.querySelectorAll("*")) {
    if (!(box instanceof HTMLElement) || box.matches(EXEMPT) || !box.checkVisibility()) continue;
    const { overflowX, overflowY } = getComputedStyle(box);
    const name = `${box.localName} "${box.ariaLabel ?? box.className}"`;
    const [wider, taller] = [box.scrollWidth - box.clientWidth, box.scrollHeight - box.clientHeight];
    if (overflowX !== "visible" && wider > 0) found.push(`${name} hides ${wider} px at its side`);
    const mayScroll = !["hidden", "clip"].includes(overflowY) && !box.matches("nav");
    if (!mayScroll && taller > 0) found.push(`${name} hides ${taller} px at its foot`);
  }
  return found;
};
