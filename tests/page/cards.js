// Returns each owner's card: its texts, its VIPs and its lower edge.
return [...document.querySelectorAll("#owners li")].map(card => {
  const [name, state, holds] = [...card.querySelectorAll("span")].map(it => it.textContent);
  const vips = [...card.querySelectorAll("a:not(.quiet)")].map(it => it.textContent);
  return { name, state, holds: Number(holds.replace(/\D/g, "")), vips, bottom: card.getBoundingClientRect().bottom };
});
