// A part of the key browser that shows the response to its latest query.

/** @import { Address } from "./address.js" */
/** @import { Child } from "./dom.js" */

import { toQuery } from "./address.js";
import { explain, isUnreachable } from "./api.js";
import { byId, h, icon, note, render, setAttribute } from "./dom.js";
import { sentence } from "./format.js";

/** @template Page */
export class Pane {
  #id;
  #fetch;
  #describe;
  #request = new AbortController();
  /** @type {Address | undefined} */
  #query;
  /** @type {() => Child[]} */
  #content = () => [];
  /** @type {Map<string, string>} The cursor that led to each cursor, since they only go forward. */
  #previous = new Map();
  #wasUnreachable = false;

  /**
   * @param {string} id The element to fill. Its heading has the ID `${id}-title`.
   * @param {(query: Address, signal: AbortSignal) => Promise<Page>} fetch
   * @param {(page: Page) => Child[]} describe
   */
  constructor(id, fetch, describe) {
    this.#id = id;
    this.#fetch = fetch;
    this.#describe = describe;
  }

  /** Forgets everything, including a response that is on its way. */
  clear() {
    this.#request.abort();
    this.#query = undefined;
    this.#previous.clear();
    this.#content = () => [];
    this.#draw();
  }

  /**
   * Redraws the pane, and fetches its page if the query has changed or `refresh` is set.
   * @param {Address} query
   * @param {boolean} refresh
   */
  show(query, refresh) {
    const before = this.#query;
    // A page stays until the next one arrives, so that its links keep the focus.
    if (!before || toQuery({ ...before, cursor: query.cursor }) !== toQuery(query)) {
      this.#previous.clear();
      this.#content = () => [note("Loading…")];
    }
    this.#draw();
    if (refresh || !before || toQuery(before) !== toQuery(query)) this.#load(query);
  }

  /** Repeats the latest request if it did not reach the router, which has responded since. */
  recover() {
    if (this.#wasUnreachable && this.#query) this.#load(this.#query);
  }

  /**
   * The links to other pages.
   * @param {{ start: string, next: string | null }} cursors Those of this page and the next one.
   * @param {(cursor: string) => string} link
   */
  pager({ start, next }, link, nextLabel = "Next") {
    if (next !== null) this.#previous.set(next, start);
    /** @type {(label: string, cursor: string | null | undefined) => Child} */
    const step = (label, cursor) =>
      typeof cursor === "string" && h("a", { class: "button", href: link(cursor) }, label);
    return h(
      "div",
      { class: "pager" },
      start !== "" && step("First", ""),
      step("Previous", this.#previous.get(start)),
      step(nextLabel, next),
    );
  }

  /** @param {Address} query */
  async #load(query) {
    this.#query = query;
    this.#wasUnreachable = false;
    this.#request.abort();
    this.#request = new AbortController();
    const { signal } = this.#request;
    setAttribute(byId(this.#id), "aria-busy", "true");
    const content = await this.#fetch(query, signal).then(
      (page) => () => this.#describe(page),
      (error) => {
        if (!signal.aborted) this.#wasUnreachable = isUnreachable(error);
        const text = sentence(explain(error));
        return () => [h("p", { class: "error", role: "alert" }, icon("critical"), text)];
      },
    );
    if (signal.aborted) return;
    setAttribute(byId(this.#id), "aria-busy", null);
    this.#content = content;
    this.#draw();
  }

  #draw() {
    const element = byId(this.#id);
    const hadFocus = element.contains(document.activeElement);
    render(element, ...this.#content());
    if (hadFocus && !element.contains(document.activeElement)) byId(`${this.#id}-title`).focus();
  }
}
