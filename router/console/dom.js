// Describes elements as plain objects, and makes the document match with the fewest changes, so
// that an update keeps focus, selection and scroll positions. Strings only ever become text nodes
// or attribute values, never markup.

/**
 * `key` identifies an element among its siblings, and `--name` sets a custom property.
 * @typedef {Record<string, string | number | null | undefined>} Attributes
 * @typedef {{ tag: string, attributes: Attributes, children: Child[] }} Description
 * @typedef {Description | string | false | null | undefined} Child
 */

/** @type {WeakMap<Node, { id: string, attributes: Attributes }>} */
const rendered = new WeakMap();

/** @type {(tag: string, attributes?: Attributes, ...children: Child[]) => Description} */
export const h = (tag, attributes = {}, ...children) => ({ tag, attributes, children });

/**
 * Makes `children` the content of `parent`.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function render(parent, ...children) {
  const existing = new Map([...parent.childNodes].map((node) => [rendered.get(node)?.id, node]));
  const nodes = children.flatMap((child, index) => {
    if (!child) return [];
    const isText = typeof child === "string";
    const id = isText ? `${index}` : `${child.tag} ${child.attributes.key ?? index}`;
    const node = existing.get(id) ?? (isText ? new Text() : create(parent, child.tag));
    existing.delete(id);
    if (!isText) update(/** @type {HTMLElement | SVGElement} */ (node), child);
    else if (node.nodeValue !== child) node.nodeValue = child;
    rendered.set(node, { id, attributes: isText ? {} : child.attributes });
    return [node];
  });
  const kept = new Set(nodes);
  for (const node of [...parent.childNodes]) if (!kept.has(node)) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) {
      next = node.nextSibling;
      continue;
    }
    // Moving an element takes the focus from it.
    const focused = document.activeElement;
    parent.insertBefore(node, next);
    if (focused instanceof HTMLElement && node.contains(focused)) {
      focused.focus({ preventScroll: true });
    }
  }
}

/** @type {(parent: Element, tag: string) => Element} */
const create = (parent, tag) =>
  document.createElementNS(tag === "svg" ? "http://www.w3.org/2000/svg" : parent.namespaceURI, tag);

/** @type {(element: HTMLElement | SVGElement, description: Description) => void} */
function update(element, { attributes, children }) {
  const before = rendered.get(element)?.attributes ?? {};
  for (const name of Object.keys({ ...before, ...attributes })) {
    const value = attributes[name];
    if (name === "key" || value === before[name]) continue;
    if (name.startsWith("--")) element.style.setProperty(name, `${value ?? ""}`);
    else setAttribute(element, name, value);
  }
  render(element, ...children);
}

/**
 * Sets or removes an attribute, unless it already has that value.
 * @type {(element: Element, name: string, value: Attributes[string]) => void}
 */
export function setAttribute(element, name, value) {
  if (value === null || value === undefined) element.removeAttribute(name);
  else if (element.getAttribute(name) !== `${value}`) element.setAttribute(name, `${value}`);
}

/** @type {(id: string) => HTMLElement} */
export function byId(id) {
  const element = document.getElementById(id);
  if (!element) throw new Error(`the page has no element #${id}`);
  return element;
}

/** @type {(id: string) => HTMLInputElement} */
export const field = (id) => /** @type {HTMLInputElement} */ (byId(id));

/** @type {(id: string, isVisible: boolean) => void} */
export const show = (id, isVisible) => setAttribute(byId(id), "hidden", isVisible ? null : "");

/** @type {(id: string, handler: () => void) => void} */
export function onSubmit(id, handler) {
  byId(id).addEventListener("submit", (event) => {
    event.preventDefault();
    handler();
  });
}

/** @type {(event: Event, selector: string) => HTMLElement | null} */
export const closest = ({ target }, selector) =>
  target instanceof Element ? target.closest(selector) : null;

/**
 * Moves the focus among `elements` with the arrow keys, Home and End.
 * @type {(event: KeyboardEvent, elements: HTMLElement[]) => void}
 */
export function moveFocus(event, elements) {
  const index = elements.findIndex((element) => element.matches(":focus"));
  const moves = { ArrowUp: index - 1, ArrowDown: index + 1, Home: 0, End: elements.length - 1 };
  const next = /** @type {Record<string, number>} */ (moves)[event.key];
  if (next === undefined) return;
  event.preventDefault();
  elements[next]?.focus();
}

const CIRCLE = "M8 1.5a6.5 6.5 0 1 0 0 13a6.5 6.5 0 1 0 0-13";
/** Each tone has its own shape, so that none depends on its colour. */
const ICONS = {
  good: `${CIRCLE}M5.2 8.2l2 2l3.6-4`,
  busy: "M2 5h11.5l-3-3M14 11H2.5l3 3",
  warning: "M8 2l6.5 12h-13zM8 6.5v3M8 11.8v.01",
  critical: "M5.3 1.5h5.4l3.8 3.8v5.4l-3.8 3.8H5.3l-3.8-3.8V5.3zM6 6l4 4M10 6l-4 4",
  idle: `${CIRCLE}M5.5 8h5`,
};

/** @typedef {keyof typeof ICONS} Tone */

/** @type {(tone: Tone) => Description} */
export const icon = (tone) =>
  h(
    "svg",
    { class: `icon ${tone}`, viewBox: "0 0 16 16", "aria-hidden": "true" },
    h("path", { d: ICONS[tone] }),
  );

/** @type {(...children: Child[]) => Description} */
export const note = (...children) => h("p", { class: "note" }, ...children);

/** @type {(columns: string[], rows: Child[][]) => Description} */
export const table = (columns, rows) =>
  h(
    "table",
    {},
    h("thead", {}, h("tr", {}, ...columns.map((name) => h("th", { scope: "col" }, name)))),
    h("tbody", {}, ...rows.map((row) => h("tr", {}, ...row.map((cell) => h("td", {}, cell))))),
  );

/** @type {(term: Child, ...details: Child[]) => Description} */
export const fact = (term, ...details) => h("div", {}, h("dt", {}, term), h("dd", {}, ...details));

/**
 * An area that the keyboard can scroll. It returns to the top when `page` changes.
 * @type {(label: string, content: Child, page?: string) => Description}
 */
export const scrollable = (label, content, page = "") =>
  h(
    "div",
    { class: "scroll", key: `page ${page}`, tabindex: 0, role: "group", "aria-label": label },
    content,
  );

/**
 * Fills a panel, or says why it is empty. It stays small until it first has content, and then keeps
 * its place, so that the page does not jump with every update.
 * @type {(id: string, content: Child, ...ifEmpty: Child[]) => void}
 */
export function showPanel(id, content, ...ifEmpty) {
  if (content) byId(id).closest(".empty")?.classList.remove("empty");
  render(byId(id), content || note(...ifEmpty));
}

/**
 * A shell command with a button that `copyCommand` handles.
 * @type {(text: string) => Description}
 */
export const command = (text) =>
  h(
    "div",
    { class: "command", key: text },
    h("code", {}, text),
    h("button", { type: "button" }, "Copy"),
  );

/** @param {Event} event */
export async function copyCommand(event) {
  const button = closest(event, ".command button");
  const code = button?.previousElementSibling;
  if (!button || !code) return;
  try {
    await navigator.clipboard.writeText(code.textContent ?? "");
    render(button, "Copied");
  } catch {
    // Browsers offer the clipboard only on HTTPS and localhost.
    getSelection()?.selectAllChildren(code);
    render(button, "Selected");
  }
}
