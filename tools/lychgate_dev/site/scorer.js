// Ranks the results of Sphinx's search, which would put every field of the API before any guide.
// Sphinx reads all of these keys. The numbers are its own, and order the results within a group.
var Scorer = {
  objNameMatch: 11, objPartialMatch: 6, objPrio: { 0: 15, 1: 5, 2: -5 }, objPrioDefault: 0,
  title: 15, partialTitle: 7, term: 5, partialTerm: 2,

  score([page, title, _anchor, _description, score, _file, kind]) {
    const query = new URLSearchParams(location.search).get("q").trim().toLowerCase();
    const isGuide = /^(docs\/(tutorials|how-to)\/|save-a-file$)/.test(page);
    const isAside = /^(docs\/maintainers\/|docs\/reference\/changelog$|CONTRIBUTING$|model_tests\/)/.test(page);
    const isApi = kind === "object";
    const isInHeading = !isApi && score >= Scorer.partialTitle;

    // A result belongs to the first group that fits it, and an earlier group comes first.
    const groups = [
      kind === "title" && title.toLowerCase() === query, // The reader has typed the title of a page.
      isGuide && isInHeading,
      isInHeading && !isAside,
      isGuide,
      !isAside,
      true,
    ];

    // Sphinx gives one word in any heading of a page as many points as the whole query in its title.
    const bonus = isInHeading && title.toLowerCase().includes(query) ? 100 : 0;
    return score + bonus - 1000 * groups.indexOf(true);
  },
};
