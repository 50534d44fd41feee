// Light and dark. The system's theme applies until the user chooses one.

const THEME_ITEM = "polder.theme";

export function applyTheme() {
  document.documentElement.dataset.theme = localStorage.getItem(THEME_ITEM) ?? "system";
}

export function toggleTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const other = (localStorage.getItem(THEME_ITEM) ?? system) === "dark" ? "light" : "dark";
  if (other === system) localStorage.removeItem(THEME_ITEM);
  else localStorage.setItem(THEME_ITEM, other);
  applyTheme();
}
