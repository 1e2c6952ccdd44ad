import { existsSync, globSync, readFileSync } from "node:fs";
import { join, posix, relative } from "node:path";
import { defineConfig } from "vitepress";

const docs = join(import.meta.dirname, "..");
const { GITHUB_REPOSITORY: project = "metamaster/metamaster", SITE_BASE: base = "/" } = process.env;
const github = `https://github.com/${project}`;

/** The reading order. `*` stands for the folder's other pages, by name. */
const SECTIONS = {
  Start: [
    "README",
    "how-it-works",
    "guides/install",
    "guides/quick-start",
    "guides/without-kubernetes",
  ],
  "Set up": [
    "guides/bucket",
    "guides/your-master",
    "guides/durability",
    "guides/adopt",
    "guides/hot-standby",
    "guides/changes",
  ],
  Operate: [
    "operations/production",
    "operations/failover",
    "operations/changes",
    "operations/backups",
    "operations/monitoring",
    "runbooks/README",
  ],
  "Rely on it": ["guarantees", "performance"],
  Reference: ["reference/api", "reference/config", "reference/cli", "reference/*"],
  "For contributors": ["protocol", "reference/formats", "private-apis"],
};
const COLLAPSED = new Set(["Reference", "For contributors"]);

/** The pages in the repository's root that end a section, by title. They are shown on GitHub. */
const ROOT_PAGES = {
  "Rely on it": { Security: "SECURITY.md" },
  "For contributors": { Architecture: "ARCHITECTURE.md", Contributing: "CONTRIBUTING.md" },
};

/** @param {string} page */
function titleOf(page) {
  const heading = /^# (.*)$/m.exec(readFileSync(join(docs, `${page}.md`), "utf8"))?.[1];
  if (heading === undefined) throw new Error(`docs/${page}.md has no heading: add "# Title"`);
  return heading.replaceAll("`", "");
}

function makeSidebar() {
  const listed = new Set(Object.values(SECTIONS).flat());
  const pagesOf = (/** @type {string} */ pattern) =>
    pattern.endsWith("*")
      ? globSync(`${pattern}.md`, { cwd: docs })
          .map((file) => file.replace(/\.md$/, ""))
          .filter((page) => !listed.has(page))
          .toSorted()
      : [pattern];
  return Object.entries(SECTIONS).map(([text, patterns]) => ({
    text,
    ...(COLLAPSED.has(text) ? { collapsed: true } : {}),
    items: [
      ...patterns.flatMap(pagesOf).map((page) => ({
        text: titleOf(page),
        link: `/${page.replace(/README$/, "")}`,
      })),
      ...Object.entries(ROOT_PAGES[text] ?? {}).map(([title, file]) => ({
        text: title,
        link: `${github}/blob/main/${file}`,
      })),
    ],
  }));
}

/** Anchors as GitHub makes them, so that a link works in both places. @param {string} heading */
const slugify = (heading) =>
  heading
    .toLowerCase()
    .replaceAll(/[^\p{L}\p{N} _-]/gu, "")
    .replaceAll(" ", "-");

/**
 * Links are written for GitHub. One that leaves the site leads to the file on GitHub.
 *
 * @param {import("markdown-it").default} markdown
 */
function followLinks(markdown) {
  markdown.core.ruler.push("links-to-files", ({ tokens, env }) => {
    const page = relative(docs, env.realPath ?? env.path);
    for (const token of tokens.flatMap(({ children }) => children ?? [])) {
      const link = token.attrGet("href");
      if (token.type !== "link_open" || link === null || /^([a-z]+:|#)/.test(link)) continue;
      const [path = "", anchor] = link.split("#");
      const file = posix.join("docs", posix.dirname(page), path);
      if (!existsSync(join(docs, "..", file))) {
        throw new Error(`docs/${page} links to ${link}, which doesn't exist: correct the link`);
      }
      if (!file.startsWith("docs/")) {
        const fragment = anchor ? `#${anchor}` : "";
        token.attrSet("href", `${github}/blob/main/${file}${fragment}`);
      }
    }
  });
}

/**
 * A fenced block `mermaid` is a drawing, as on GitHub. @param {import("markdown-it").default}
 * markdown
 */
function drawDiagrams(markdown) {
  const { fence } = markdown.renderer.rules;
  markdown.renderer.rules.fence = (tokens, index, ...rest) => {
    const { info, content } = tokens[index];
    return info.trim() === "mermaid"
      ? `<Diagram source="${encodeURIComponent(content)}"></Diagram>`
      : (fence?.(tokens, index, ...rest) ?? "");
  };
}

/**
 * Names like `bucket.region` may wrap after the dot. @param {import("markdown-it").default}
 * markdown
 */
function wrapNames(markdown) {
  const { code_inline: code } = markdown.renderer.rules;
  markdown.renderer.rules.code_inline = (...args) =>
    (code?.(...args) ?? "").replaceAll(/(?<=\w\.)(?=\w)/g, "<wbr>");
}

/**
 * Gives each cell the name of its column, so that style.css can show a wide table as a list.
 *
 * @param {import("markdown-it").default} markdown
 */
function labelCells(markdown) {
  markdown.core.ruler.push("label-cells", ({ tokens }) => {
    let labels = [];
    let column = 0;
    for (const [index, token] of tokens.entries()) {
      if (token.type === "table_open") labels = [];
      if (token.type === "tr_open") column = 0;
      if (token.type === "th_open") labels.push(tokens[index + 1].content.replaceAll("`", ""));
      if (token.type === "td_open") token.attrSet("data-label", labels[column++]);
    }
  });
}

export default defineConfig({
  title: "MetaMaster",
  description: "High availability for any RocksDB-backed service, with nothing but an object store",
  base,
  cleanUrls: true,
  head: [["link", { rel: "icon", href: `${base}logo.svg` }]],
  rewrites: (page) => page.replace(/README\.md$/, "index.md"),
  outDir: "../dist/site",
  cacheDir: "../.cache/site",
  markdown: {
    anchor: { slugify },
    config(markdown) {
      followLinks(markdown);
      drawDiagrams(markdown);
      wrapNames(markdown);
      labelCells(markdown);
    },
  },
  // Mermaid alone is larger than the default. Only pages with a drawing load it.
  vite: { build: { chunkSizeWarningLimit: 3000 } },
  themeConfig: {
    logo: "/logo.svg",
    sidebar: makeSidebar(),
    outline: [2, 3],
    search: { provider: "local" },
    socialLinks: [{ icon: "github", link: github }],
    editLink: { pattern: `${github}/edit/main/docs/:path` },
  },
});
